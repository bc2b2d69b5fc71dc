"""The report of the slowest test files."""

from __future__ import annotations

from unittest.mock import Mock

from record.slowest_files import SlowestFiles


def test_files_are_ranked_by_the_sum_of_their_tests() -> None:
    plugin = SlowestFiles(2)
    for test, seconds in {"a.py::one": 1, "b.py::one": 4, "c.py::one": 3, "c.py::two[x::y]": 2}.items():
        plugin.pytest_runtest_logreport(Mock(nodeid=test, duration=seconds))
    terminal = Mock()
    plugin.pytest_terminal_summary(terminal)
    assert [call.args[0] for call in terminal.write_line.call_args_list] == ["    5.0 s  c.py", "    4.0 s  b.py"]
