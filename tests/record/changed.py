"""The plugin of pytest for `--changed`, which selects the lab and VM tests that have no pass with today's code."""

import subprocess
from datetime import datetime
from functools import cache
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from record.fingerprints import counted_files
from record.passes import last_passes, read_passes

_UNKNOWN_SECONDS = 900
"""The guess for a file that has never passed."""


def _affected_since(commit, root, tests):
    """Returns those of the tests that had a different fingerprint at this commit."""
    archive = subprocess.run(["git", "archive", "--", commit], cwd=root, capture_output=True, check=False)
    if archive.returncode:
        raise pytest.UsageError(f"git cannot read the commit {commit}: {archive.stderr.decode().strip()}")
    with TemporaryDirectory() as earlier:
        subprocess.run(["tar", "-xf", "-", "-C", earlier], input=archive.stdout, check=True)

        # Comparing bytes first spares most files the parsing.
        @cache
        def is_touched(test_file, covers):
            return _contents(root, test_file, covers) != _contents(Path(earlier), test_file, covers)

        touched = (test for test in tests if is_touched(test.file, tuple(test.covers)))
        return [test for test in touched if test.differs_from(Path(earlier))]


def _contents(root, test_file, covers):
    """Returns the bytes of all files that count for a test, by path; None if this checkout lacks one."""
    try:
        files = {root / test_file, *counted_files(root, root / test_file, covers)}
    except FileNotFoundError:
        return None
    return {file.relative_to(root): file.read_bytes() for file in files}


class Changed:
    """With `--minutes`, it leaves out the files that would not end in this time. `recorder` knows the tests."""

    def __init__(self, config, recorder):
        self.config = config
        self.recorder = recorder
        self.minutes = config.getoption("--minutes")
        self.left_out = []
        self.passes = read_passes(config.rootpath)
        self.lines = []

    @pytest.hookimpl(trylast=True)
    def pytest_collection_modifyitems(self, items):
        tests = self.recorder.tests
        candidates = [tests[item.nodeid] for item in items if item.nodeid in tests]
        if since := self.config.getoption("--since"):
            candidates = _affected_since(since, self.config.rootpath, candidates)
            self.lines.append(f"The changes since {since} affect {len(candidates)} of {len(tests)} tests.")
        wanted = self._within_time(self._outdated_by_file(candidates, tests))
        if self.config.getoption("--list-changed"):
            wanted = set()
        self.config.hook.pytest_deselected(items=[item for item in items if item.nodeid not in wanted])
        items[:] = [item for item in items if item.nodeid in wanted]

    def pytest_report_collectionfinish(self):
        return self.lines

    def pytest_sessionfinish(self, session):
        if session.exitstatus == pytest.ExitCode.NO_TESTS_COLLECTED and not self.left_out:
            session.exitstatus = pytest.ExitCode.OK

    def pytest_terminal_summary(self, terminalreporter):
        if self.left_out:
            terminalreporter.write_line(f"These files were left out for lack of time: {' '.join(self.left_out)}")

    def _outdated_by_file(self, candidates, tests):
        """Returns the outdated tests of each file, with the tests that must run before them."""
        by_file = {}
        for test in candidates:
            passed = last_passes(self.passes.get(test.file, [])).get(test.name, {})
            if not passed or passed["fingerprint"] != test.fingerprint():
                needed = by_file.setdefault(test.file, {})
                needed.update({item.nodeid: tests[item.nodeid] for item in (*test.earlier, test.item)})
        return by_file

    def _within_time(self, by_file):
        if not by_file:
            self.lines.append("None of these tests lacks a pass with today's code.")
            return set()
        self.lines.append("These files have tests without a pass with today's code:")
        wanted = set()
        total = 0
        for file in sorted(by_file, key=self._priority):
            minutes = self._expected_seconds(file, by_file[file].values()) / 60
            passes = last_passes(self.passes.get(file, []))
            if missing := sum(test.name not in passes for test in by_file[file].values()):
                last = f"{missing} without a recorded pass, so the time is a guess"
            else:
                last = f"last pass on {self._date_of(file)[:10]}"
            line = f"  {file}: {len(by_file[file])} of its tests, about {minutes:.0f} min, {last}"
            if self.minutes is not None and total + minutes > self.minutes:
                self.lines.append(f"{line}; left out for lack of time")
                self.left_out.append(file)
                continue
            self.lines.append(line)
            wanted.update(by_file[file])
            total += minutes
        if wanted:
            self.lines.append(f"The selected tests need about {total:.0f} min.")
        else:
            self.lines.append(f"No file fits into {self.minutes:g} minutes. Allow more, or set no limit.")
        return wanted

    def _priority(self, file):
        """The newest passes come first, because the latest change has outdated them. Then the oldest or missing."""
        if last_passes(self.passes.get(file, [])):
            return 0, -datetime.fromisoformat(self._date_of(file)).timestamp()
        return 1, self._date_of(file)

    def _date_of(self, file):
        return self.passes[file][-1]["date"] if file in self.passes else ""

    def _expected_seconds(self, file, tests):
        runs = self.passes.get(file, [])
        passes = last_passes(runs)
        if any(test.name not in passes for test in tests):
            # A run without tests is from a record that had only the time of the whole file.
            return max([run["seconds"] for run in runs if "seconds" in run], default=_UNKNOWN_SECONDS)
        # The setup of one test builds the platform, whichever is the first.
        build = max(passed["setup"] for passed in passes.values())
        setups = [passes[test.name]["setup"] for test in tests]
        calls = [passes[test.name]["call"] + passes[test.name]["teardown"] for test in tests]
        return build + sum(setups) - max(setups) + sum(calls)
