"""What all tests share."""

from __future__ import annotations

from pathlib import Path

import pytest
from hypothesis import settings

from record.changed import Changed
from record.recorder import Recorder
from record.slowest_files import SlowestFiles

# Times are measured in bench/, never asserted: a busy machine is no failure.
settings.register_profile("unhurried", deadline=None)
settings.load_profile("unhurried")

ROOT = Path(__file__).resolve().parent.parent


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--no-skips", action="store_true", help="fail the run if a test or a module is skipped")
    parser.addoption("--changed", action="store_true", help="run only lab and VM tests without a pass with this code")
    parser.addoption("--list-changed", action="store_true", help="list the files of --changed, and run nothing")
    parser.addoption("--since", metavar="COMMIT", help="with --changed: only the tests of what has changed since then")
    parser.addoption("--minutes", type=float, help="with --changed: leave out the files that would take longer")
    parser.addoption("--slowest-files", type=int, metavar="N", help="list the N test files that took longest")


def pytest_configure(config: pytest.Config) -> None:
    recorder = Recorder(config)
    config.pluginmanager.register(recorder)
    if config.getoption("--changed") or config.getoption("--list-changed"):
        config.pluginmanager.register(Changed(config, recorder))
    if count := config.getoption("--slowest-files"):
        config.pluginmanager.register(SlowestFiles(count))


def pytest_sessionfinish(session: pytest.Session) -> None:
    if not session.config.getoption("--no-skips") or session.exitstatus != pytest.ExitCode.OK:
        return
    reporter = session.config.pluginmanager.get_plugin("terminalreporter")
    if not hasattr(session.config, "workerinput") and reporter.stats.get("skipped"):
        session.exitstatus = pytest.ExitCode.TESTS_FAILED
        reporter.write_line(
            "\nFAILED: tests were skipped, so they run nowhere. Give a lab test what its reason names. Mark a unit test"
            " `tools` if it needs root or more than a stock Debian, and add its package to PACKAGES in the Makefile.",
            red=True,
        )


@pytest.fixture(autouse=True)
def _no_settings_from_outside(monkeypatch: pytest.MonkeyPatch, tmp_path_factory: pytest.TempPathFactory) -> None:
    """A developer's environment must not decide a test."""
    for name in ("MLOPS_INFRA_CONFIG", "MLOPS_INFRA_LAB", "NO_COLOR", "FORCE_COLOR"):
        monkeypatch.delenv(name, raising=False)
    # Python replaces what it cannot write under a C locale, and fails under the locales of users.
    monkeypatch.setenv("PYTHONIOENCODING", "utf-8:strict")
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path_factory.getbasetemp() / "state"))


@pytest.fixture(scope="session")
def root() -> Path:
    """The checkout."""
    return ROOT
