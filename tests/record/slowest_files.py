"""The report of `--slowest-files`. Pytest's own `--durations` lists single tests, but a worker gets whole files."""

from __future__ import annotations

from collections import defaultdict

import pytest


class SlowestFiles:
    """A plugin that adds up setup, call and teardown for each file. Under xdist the workers' reports reach it too."""

    def __init__(self, count: int) -> None:
        self._count = count
        self._seconds: defaultdict[str, float] = defaultdict(float)

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        self._seconds[report.nodeid.partition("::")[0]] += report.duration

    def pytest_terminal_summary(self, terminalreporter: pytest.TerminalReporter) -> None:
        slowest = sorted(self._seconds, key=lambda path: self._seconds[path], reverse=True)[: self._count]
        terminalreporter.section("slowest files")
        for path in slowest:
            terminalreporter.write_line(f"{self._seconds[path]:7.1f} s  {path}")
