"""Runs the commands of the tutorial, and compares their output with the page."""

from __future__ import annotations

import sys
from pathlib import Path

import pytest
from platform_lab import MAIN, PlatformLab, wait_for

from console_blocks import examples_of, matches, outputs_of

pytestmark = [
    pytest.mark.lab,
    pytest.mark.long,
    pytest.mark.timeout(1500),
    pytest.mark.covers("docs/tutorials/first-platform.md", "ui"),
]

PAGE = Path(__file__).parents[2] / "docs/tutorials/first-platform.md"
PROGRAM = f"mlops-infra() {{ '{sys.executable}' -c '{MAIN}' \"$@\"; }}"


def test_every_command_of_the_tutorial_prints_what_the_page_shows(shipped: PlatformLab) -> None:
    """The fixture replaces `make demo`. The platform is healthy some seconds after `up`."""
    wait_for(lambda: shipped.run("--lab", "doctor").returncode == 0, timeout=240, every=3)
    examples = examples_of(PAGE)
    try:
        printed = outputs_of(
            examples, before=PROGRAM, environment=shipped.environment, cwd=shipped.config.parent, timeout=900
        )
    finally:
        shipped.kubectl("delete ingress,service,deployment hello --ignore-not-found")
    wrong = [
        f"$ {example.command}\n--- the page shows\n{example.output}\n--- it printed\n{text}"
        for example, text in zip(examples, printed, strict=True)
        if not matches(example.output, text)
    ]
    assert not wrong, "\n\n".join(wrong)
