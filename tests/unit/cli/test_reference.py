"""The generated page of commands."""

from __future__ import annotations

from pathlib import Path

import pytest

from maintenance.command_page import client_reference, reference
from mlops_infra.cli.main import COMMANDS, run


def test_the_page_of_commands_is_what_the_commands_say(root: Path) -> None:
    page = root / "docs" / "reference" / "commands.md"
    assert page.read_text() == reference(), "stale: run `make docs`"
    assert page.with_name("mlops.md").read_text() == client_reference(), "stale: run `make docs`"


def test_the_page_names_every_command() -> None:
    page = reference()
    for name in COMMANDS:
        assert f"## `mlops-infra {name}`" in page


def test_the_help_has_only_characters_that_every_locale_has() -> None:
    assert reference().isascii()


@pytest.mark.parametrize("line", [[], *([name] for name, entry in COMMANDS.items() if entry.group)], ids=" ".join)
def test_each_line_of_a_list_of_commands_fits_80_columns(
    line: list[str], monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """Click cuts a longer summary, or wraps it."""
    monkeypatch.setenv("COLUMNS", "80")
    run([*line, "--help"])
    shown = capsys.readouterr().out
    start = shown.index("Platform:") if not line else shown.index("Commands:")
    listed = shown[start:].split("Example")[0].splitlines()
    assert [row for row in listed if row.endswith("...") or row.startswith("     ")] == []
    assert all(len(row) <= 80 for row in shown.splitlines())
