"""The plugin of pytest that writes the record of passes."""

import os
import platform
import re
import subprocess
import sys
from datetime import UTC, datetime
from pathlib import Path

import pytest

from record.fingerprints import PACKAGE
from record.passes import RECORD, forget_pass, note_pass
from record.recorded_tests import recorded_tests

_WRITTEN_BY_TESTS = (RECORD, "tests/init_versions.json")


def _git(root, *arguments):
    return subprocess.run(["git", *arguments], cwd=root, capture_output=True, text=True, check=False).stdout.strip()


def _describe_checkout(root):
    commit = _git(root, "rev-parse", "--short=8", "HEAD") or "no commit"
    if _git(root, "status", "--porcelain", "--", ".", *(f":!{name}" for name in _WRITTEN_BY_TESTS)):
        return f"{commit} with changes"
    return commit


def _describe_cpu():
    about = Path("/proc/cpuinfo")
    model = re.search(r"(?m)^model name\s*: (.*)", about.read_text()) if about.exists() else None
    return f"{os.cpu_count()} cores, {model[1] if model else platform.machine()}"


def _why_not_recorded(config):
    """Returns what keeps this run from proving anything about the checkout; nothing if it can."""
    if os.environ.get("CI"):
        return "CI changes no file"
    if os.environ.get("MLOPS_INFRA_TEST_PLATFORM"):
        return "other code may have built the platform of MLOPS_INFRA_TEST_PLATFORM"
    if os.environ.get("MLOPS_INFRA_TEST_KEEP"):
        return "other code may have built the lab of MLOPS_INFRA_TEST_KEEP"
    if config.getoption("setuponly") or config.getoption("setupplan"):
        return "no test was called"
    program = sys.modules.get("mlops_infra")
    if program and Path(program.__file__).resolve().parent != config.rootpath.resolve() / PACKAGE:
        return f"the installed mlops-infra is that of another checkout, {Path(program.__file__).parent}"
    return ""


class Recorder:
    """Records each test as soon as it has passed, and forgets the pass of one that fails.

    A test marked `xfail` may fail, and the record then says so. A skip changes nothing.
    """

    def __init__(self, config):
        self.config = config
        self.tests = {}
        self.fingerprints = {}
        """By node id, as they were before the first test."""
        self.results = {}
        """By node id: the seconds of each phase, for the tests of which every phase has passed so far."""
        self.passed = set()
        self.run = {}
        self.obstacle = ""
        self.not_recorded = []

    def pytest_collection_modifyitems(self, items):
        """pytest calls this after it has grouped the tests by their fixtures' parameters, and before it deselects."""
        self.tests = recorded_tests(self.config, items)

    def pytest_collection_finish(self, session):
        selected = [item.nodeid for item in session.items if item.nodeid in self.tests]
        if not selected or self.config.getoption("collectonly"):
            return
        self.obstacle = _why_not_recorded(self.config)
        if not self.obstacle:
            self.fingerprints = {node: self.tests[node].fingerprint() for node in selected}
            date = f"{datetime.now(UTC):%Y-%m-%dT%H:%M:%SZ}"
            self.run = {"date": date, "commit": _describe_checkout(self.config.rootpath), "cpu": _describe_cpu()}

    @pytest.hookimpl(trylast=True)
    def pytest_runtest_logreport(self, report):
        if report.nodeid not in self.fingerprints:
            return
        test = self.tests[report.nodeid]
        if report.when == "setup":
            self.results[report.nodeid] = {}
        is_expected_failure = report.when == "call" and hasattr(report, "wasxfail")
        if not (report.passed or is_expected_failure):
            self.results.pop(report.nodeid, None)
            if report.failed:
                forget_pass(self.config.rootpath, test.file, test.name)
        elif report.nodeid in self.results:
            self.results[report.nodeid][report.when] = round(report.duration)
            if is_expected_failure and report.skipped:
                self.results[report.nodeid]["xfail"] = True
            if report.when == "teardown":
                self._record(test, dict(report.user_properties).get("versions", []))

    def pytest_terminal_summary(self, terminalreporter):
        if self.obstacle:
            terminalreporter.write_line(f"No pass was recorded in {RECORD}: {self.obstacle}.")
        for line in self.not_recorded:
            terminalreporter.write_line(line)

    def _record(self, test, versions):
        node = test.item.nodeid
        if reason := self._why_not_a_pass(test):
            self.not_recorded.append(f"The pass of {node} was not recorded: {reason}.")
            return
        self.passed.add(node)
        passed = {"fingerprint": self.fingerprints[node], **self.results[node]}
        note_pass(self.config.rootpath, test.file, test.name, passed, {**self.run, "versions": versions})

    def _why_not_a_pass(self, test):
        # pytest does not collect the other tests of a file if an argument names one.
        named = [Path(argument.partition("::")[0]).resolve() for argument in self.config.args if "::" in argument]
        is_alone = test.item.path.resolve() in named and not test.is_independent
        if is_alone or any(item.nodeid not in self.passed for item in test.earlier):
            return "it is not marked `independent`, and the tests before it have not all passed in this run"
        # The tests start the programs of the checkout again and again.
        try:
            has_changed = test.fingerprint() != self.fingerprints[test.item.nodeid]
        except OSError, SyntaxError:
            has_changed = True
        if has_changed:
            return "the code that it covers has changed during the run"
        return ""
