"""bench/commands.py times every command, method of the Python API and view of the page, or says why it does not."""

from importlib import import_module
from pathlib import Path

import pytest


def test_no_command_is_forgotten(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.syspath_prepend(Path(__file__).parents[1] / "bench")
    assert import_module("command_list").forgotten() == [], "add them to bench/command_list.py"
