"""Adds conda's packages to a mirror, as channels that list only those."""

from __future__ import annotations

import json
from collections.abc import Sequence
from pathlib import Path
from typing import Any
from urllib.parse import unquote

import httpx

from mlops_infra.common.tls import client_context
from mlops_infra.mirror.download import download, staged
from mlops_infra.mirror.progress import Say
from mlops_infra.mirror.retries import RESUME
from mlops_infra.pod.contract.downloads import PUBLIC, micromamba_package

__all__ = ["add_conda_packages"]

_SUBDIRECTORIES = ("linux-64", "noarch")
_OF_THE_SOLVER = ("url", "channel", "fn", "build_string")


def add_conda_packages(directory: Path, packages: Sequence[dict[str, Any]], channels: Sequence[str], say: Say) -> None:
    """Adds micromamba, and the packages whose records it has given. Raises MirrorError."""
    # micromamba fails if it cannot read a channel, even one of which it would take nothing.
    records: dict[Path, dict[str, Any]] = {
        directory / channel / name: {} for channel in channels if "://" not in channel for name in _SUBDIRECTORIES
    }
    with httpx.Client(verify=client_context()) as client:

        def fetch(path: str, sha256: str | None) -> Path:
            if not (target := directory / unquote(path)).exists():
                say(f"fetching {target.name}")
                download(client, f"{PUBLIC}/{path}", target, sha256, remedy=RESUME, say=say)
            return target

        fetch(*micromamba_package())
        for package in say.each("conda packages", packages):
            if not package["url"].startswith(f"{PUBLIC}/"):
                reason = "its channel is named by an address, which pods ask themselves"
                say.note(f"{package['name']} is left out: {reason}")
                continue
            file = fetch(package["url"].removeprefix(f"{PUBLIC}/"), package.get("sha256"))
            for name in _SUBDIRECTORIES:
                records.setdefault(file.parent.with_name(name), {})
            records[file.parent][file.name] = {key: package[key] for key in package if key not in _OF_THE_SOLVER}
    # Only now, so that a channel never lists a file that it lacks.
    for folder, new in records.items():
        _add_records(folder, new)


def _add_records(folder: Path, records: dict[str, Any]) -> None:
    file = folder / "repodata.json"
    listed: dict[str, Any] = {"info": {"subdir": folder.name}, "packages": {}, "packages.conda": {}}
    if file.exists():
        listed = json.loads(file.read_bytes())
    for name, record in records.items():
        listed["packages.conda" if name.endswith(".conda") else "packages"][name] = record
    with staged(file) as new:
        new.write(json.dumps(listed, indent=1, sort_keys=True).encode())
