"""The record of each lab and VM test file's last pass, and the plugin of pytest that writes it."""

import json
import os
import subprocess
from collections import Counter
from datetime import UTC, datetime
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[1]
RECORD = "tests/passes.json"
_POD = "src/mlops_infra/pod"
_WRITTEN_BY_TESTS = (RECORD, "tests/init_versions.json")


def recorded_files(root=ROOT):
    """Returns the paths of the test files that have a place in the record."""
    found = [*root.glob("tests/lab/test_*.py"), *root.glob("tests/vm/test_*.py")]
    return sorted(path.relative_to(root).as_posix() for path in found)


def read_passes(root=ROOT):
    return json.loads((root / RECORD).read_text())


def oldest_first(root=ROOT):
    """Returns all test files: those without a pass, and then the others by the date of theirs."""
    passes = read_passes(root)
    return sorted(recorded_files(root), key=lambda file: passes[file]["date"] if file in passes else "")


def _git(root, *arguments):
    return subprocess.run(["git", *arguments], cwd=root, capture_output=True, text=True, check=False)


def behind_the_pod_programs(root=ROOT):
    """Returns the ML files that have no pass with the pod programs as they are now."""
    passes = read_passes(root)

    def is_current(file):
        return file in passes and _git(root, "diff", "--quiet", passes[file]["commit"], "--", _POD).returncode == 0

    of_ml = [file for file in recorded_files(root) if file.startswith(("tests/lab/test_ml", "tests/lab/test_init"))]
    return [file for file in of_ml if not is_current(file)]


def _why_not_recorded(config):
    """Returns what keeps this run from proving anything about a commit; nothing if it can."""
    if os.environ.get("CI"):
        return "CI changes no file"
    if os.environ.get("MLOPS_INFRA_TEST_PLATFORM"):
        return "another commit may have built the platform of MLOPS_INFRA_TEST_PLATFORM"
    if os.environ.get("MLOPS_INFRA_TEST_KEEP"):
        return "another commit may have built the lab of MLOPS_INFRA_TEST_KEEP"
    if config.getoption("lf", default=False):
        return "--last-failed runs only some tests"
    if config.getoption("setuponly") or config.getoption("setupplan"):
        return "no test was called"
    status = _git(config.rootpath, "status", "--porcelain", "--", ".", *(f":!{name}" for name in _WRITTEN_BY_TESTS))
    if status.returncode or status.stdout:
        return "the checkout is not that of a commit"
    return ""


class Recorder:
    """Records a file as soon as all of its tests have passed. One marked `xfail` may fail, but none may skip."""

    def __init__(self, config):
        self.config, self.root = config, config.rootpath
        self.remaining = Counter()
        """By file that can still be recorded, the number of its tests that have not ended."""
        self.seconds = Counter()
        self.incomplete = {Path(name.partition("::")[0]).resolve() for name in config.args if "::" in name}
        self.commit = self.obstacle = ""

    def pytest_deselected(self, items):
        self.incomplete.update(item.path for item in items)

    def pytest_collection_finish(self, session):
        files = recorded_files(self.root)
        for item in session.items:
            file = item.nodeid.partition("::")[0]
            if file in files and item.path not in self.incomplete:
                self.remaining[file] += 1
        if self.remaining:
            self.obstacle = _why_not_recorded(self.config)
            self.commit = self._present_commit()

    @pytest.hookimpl(trylast=True)
    def pytest_runtest_logreport(self, report):
        file = report.nodeid.partition("::")[0]
        if file not in self.remaining or self.obstacle:
            return
        self.seconds[file] += report.duration
        is_expected_failure = report.when == "call" and hasattr(report, "wasxfail")
        if not (report.passed or is_expected_failure):
            del self.remaining[file]
        elif report.when == "teardown":
            self.remaining[file] -= 1
            if self.remaining[file] == 0:
                self._record(file)

    def pytest_terminal_summary(self, terminalreporter):
        if self.obstacle:
            terminalreporter.write_line(f"No more passes were recorded in {RECORD}: {self.obstacle}.")

    def _present_commit(self):
        return _git(self.root, "rev-parse", "--short=8", "HEAD").stdout.strip()

    def _record(self, file):
        # The tests start the programs of the checkout again and again.
        if self._present_commit() != self.commit or _why_not_recorded(self.config):
            self.obstacle = "the checkout has changed during the run"
            return
        date = f"{datetime.now(UTC):%Y-%m-%dT%H:%MZ}"
        passes = read_passes(self.root)
        passes[file] = {"commit": self.commit, "date": date, "seconds": round(self.seconds[file])}
        present = {name: passes[name] for name in recorded_files(self.root) if name in passes}
        (self.root / RECORD).write_text(json.dumps(present, indent=2) + "\n")
