"""Writes the manual's page for coding agents as a skill."""

from __future__ import annotations

from pathlib import Path

from mlops_infra.common.files import write_atomically
from mlops_infra.errors import InfraError, UsageError
from mlops_infra.terminal.manual_pages import find_page

_HEADER = """\
---
name: mlops
description: Train, debug, sweep, schedule and serve models on the team's servers with the `mlops` command.
---

"""


def install_skill(page: str, folder: Path) -> Path:
    """Returns the skill's file in a folder of skills. It replaces only one that this command has written."""
    agents = find_page("agents")
    if not page or find_page(page) != agents:
        raise UsageError("--install is for the page `agents`", remedy="mlops docs agents --install .agents/skills")
    file = folder.expanduser() / "mlops/SKILL.md"
    if file.exists() and not file.read_text("utf-8", "replace").startswith(_HEADER):
        raise InfraError(f"{file} is another skill", remedy="Move it away, or choose another folder.")
    file.parent.mkdir(parents=True, exist_ok=True)
    write_atomically(file, (_HEADER + agents.text).encode())
    return file
