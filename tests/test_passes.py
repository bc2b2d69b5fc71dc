"""The record of passes and `--changed`. Real runs of pytest in a small repository show their rules."""

import json
import os
import shutil
import subprocess
import sys

import pytest

from record.fingerprints import fingerprint
from record.passes import RECORD, ROOT, last_passes, read_passes, recorded_files

STORY = "tests/lab/test_story.py"
APART = "tests/lab/test_apart.py"
AGENT = "src/mlops_infra/pod/agent.py"
TESTS = """
def test_a(record_property): record_property("versions", ["etcd:3.5"])
def test_b(): assert not os.environ.get("FAIL")
def test_c(): pass
"""
FILES = {
    STORY: f"import os, pytest\npytestmark = pytest.mark.covers('pod')\n{TESTS}",
    APART: f"import os, pytest\npytestmark = [pytest.mark.covers('client'), pytest.mark.independent]\n{TESTS}",
    "tests/unit/test_unit.py": "def test_a(): pass",
    AGENT: "def start():\n    return 1\n",
    "src/mlops_infra/client/main.py": "",
    RECORD: "{}",
    "pytest.ini": "[pytest]\nmarkers =\n covers\n independent\n",
    ".gitignore": "__pycache__\n.hypothesis\n",
}


def git(checkout, *words):
    identity = ("-c", "user.name=test", "-c", "user.email=test@example.test", "-c", "commit.gpgsign=false")
    return subprocess.check_output(["git", *identity, *words], cwd=checkout, text=True).strip()


def write(checkout, name, text):
    (checkout / name).parent.mkdir(parents=True, exist_ok=True)
    (checkout / name).write_text(text)


@pytest.fixture
def checkout(tmp_path, monkeypatch):
    for name in ("CI", "MLOPS_INFRA_TEST_PLATFORM", "MLOPS_INFRA_TEST_KEEP"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    for name, text in FILES.items():
        write(tmp_path, name, text)
    shutil.copy(ROOT / "tests/conftest.py", tmp_path / "tests")
    shutil.copytree(ROOT / "tests/record", tmp_path / "tests/record")
    for words in (("init", "-q"), ("add", "."), ("commit", "-qm", "first")):
        git(tmp_path, *words)
    return tmp_path


def pytest_in(checkout, *words, **variables):
    command = [sys.executable, "-m", "pytest", *words]
    return subprocess.run(
        command, cwd=checkout, env=os.environ | variables, capture_output=True, text=True, check=False
    )


def recorded(checkout):
    return {file: sorted(last_passes(runs)) for file, runs in read_passes(checkout).items()}


def selected(checkout, *words):
    done = pytest_in(checkout, "--changed", "--collect-only", "-q", "tests", *words)
    assert done.returncode == 0, done.stdout
    return [line.removeprefix("tests/lab/") for line in done.stdout.splitlines() if "::" in line]


def test_a_pass_has_its_commit_cpu_versions_and_times_and_lasts_until_covered_code_changes(checkout):
    pytest_in(checkout, "--changed", "tests")
    (run,) = read_passes(checkout)[STORY]
    assert run["commit"] == git(checkout, "rev-parse", "--short=8", "HEAD")
    assert run["cpu"].startswith(f"{os.cpu_count()} cores, ") and run["versions"] == ["etcd:3.5"]
    assert run["tests"]["test_a"].keys() == {"fingerprint", "setup", "call", "teardown"}
    write(checkout, AGENT, '"""The agent."""\n\n\ndef start():\n    """Starts it."""\n    return 1  # always\n')
    assert selected(checkout) == []
    write(checkout, AGENT, "def start():\n    return 2\n")
    assert selected(checkout) == [f"test_story.py::test_{name}" for name in "abc"]
    pytest_in(checkout, "--changed", "tests")
    (run,) = read_passes(checkout)[STORY]
    assert run["commit"].endswith(" with changes")


def test_a_failure_voids_the_tests_that_continue_from_it_but_not_independent_ones(checkout):
    pytest_in(checkout, "tests", FAIL="1")
    assert recorded(checkout) == {APART: ["test_a", "test_c"], STORY: ["test_a"]}
    write(checkout, APART, FILES[APART].replace('assert not os.environ.get("FAIL")', "pass"))
    assert selected(checkout) == ["test_apart.py::test_b", *(f"test_story.py::test_{name}" for name in "abc")]


def test_tests_are_recorded_in_the_order_in_which_their_parameters_run(checkout):
    tests = """
@pytest.fixture(scope='module', params=['traefik', 'nginx'])
def controller(): pass
def test_a(controller): pass
def test_b(controller): pass
"""
    write(checkout, STORY, FILES[STORY].replace(TESTS, tests))
    pytest_in(checkout, STORY)
    assert recorded(checkout) == {STORY: ["test_a[nginx]", "test_a[traefik]", "test_b[nginx]", "test_b[traefik]"]}


def test_a_failure_removes_an_earlier_pass(checkout):
    pytest_in(checkout, APART)
    pytest_in(checkout, APART, "-k", "test_b", FAIL="1")
    assert recorded(checkout) == {APART: ["test_a", "test_c"]}


def test_only_an_expected_failure_counts_like_a_pass(checkout):
    tests = """
@pytest.fixture
def bad_end(): yield; 1 / 0
@pytest.mark.xfail(reason='known')
def test_known(): 1 / 0
def test_skips(): pytest.skip()
@pytest.mark.xfail
def test_ends_badly(bad_end): pass
"""
    write(checkout, APART, FILES[APART].replace(TESTS, tests))
    pytest_in(checkout, APART)
    assert recorded(checkout) == {APART: ["test_known"]}
    assert last_passes(read_passes(checkout)[APART])["test_known"]["xfail"] is True


@pytest.mark.parametrize("words", [(f"{STORY}::test_c", f"{APART}::test_c"), ("tests", "-k", "test_c")])
def test_only_an_independent_test_can_pass_alone(checkout, words):
    assert "is not marked `independent`" in pytest_in(checkout, *words).stdout
    assert recorded(checkout) == {APART: ["test_c"]}


def test_neither_ci_nor_a_run_without_calls_records_a_pass(checkout):
    assert "CI changes no file" in pytest_in(checkout, STORY, CI="true").stdout
    assert "no test was called" in pytest_in(checkout, STORY, "--setup-plan").stdout
    assert read_passes(checkout) == {}


def test_an_edit_during_the_run_keeps_it_from_being_recorded(checkout):
    write(checkout, STORY, FILES[STORY].replace(TESTS, f"def test_a(): open({AGENT!r}, 'w').close()"))
    assert "has changed during the run" in pytest_in(checkout, STORY).stdout
    assert read_passes(checkout) == {}


def test_since_selects_only_the_tests_of_ones_own_change_although_others_have_no_pass(checkout):
    write(checkout, AGENT, f"# A comment.\n{FILES[AGENT]}")
    assert selected(checkout, "--since", "HEAD") == []
    write(checkout, AGENT, "CHANGED = True")
    write(checkout, "tests/lab/test_new.py", "def test_a(): pass")
    expected = ["test_new.py::test_a", *(f"test_story.py::test_{name}" for name in "abc")]
    assert selected(checkout, "--since", "HEAD") == expected
    done = pytest_in(checkout, "--changed", "--since", "nowhere", "tests")
    assert done.returncode != 0 and "git cannot read the commit nowhere" in done.stderr


def test_a_file_that_would_take_too_long_is_left_out(checkout):
    slow = [{"date": "2020-01-01T00:00Z", "commit": "0" * 8, "seconds": 7200, "tests": {}}]
    write(checkout, RECORD, json.dumps({STORY: slow}))
    assert selected(checkout, "--minutes", "30") == [f"test_apart.py::test_{name}" for name in "abc"]


def test_the_list_counts_the_tests_that_have_no_pass(checkout):
    pytest_in(checkout, APART, FAIL="1")
    listed = pytest_in(checkout, "--list-changed", APART).stdout
    assert "1 without a recorded pass" in listed and "last pass on" not in listed


def test_with_little_time_the_latest_change_comes_first_and_a_run_of_nothing_fails(checkout):
    done = pytest_in(checkout, "--changed", "--minutes", "1", "tests")
    assert done.returncode != 0 and f"left out for lack of time: {APART} {STORY}" in done.stdout
    pytest_in(checkout, STORY)
    passes = read_passes(checkout)
    passes[STORY][0]["tests"]["test_a"]["setup"] = 600
    write(checkout, RECORD, json.dumps(passes))
    write(checkout, AGENT, "CHANGED = True")
    assert selected(checkout, "--minutes", "20") == [f"test_story.py::test_{name}" for name in "abc"]


@pytest.mark.parametrize(
    ("name", "before", "commented", "changed"),
    [
        ("a.sh", "#!/bin/sh\nls\n", "#!/bin/sh\n# Why.\n\nls\n", "#!/bin/bash\nls\n"),
        (
            "a.yaml.j2",
            "a: 1\n# {{ mark }}\n",
            "{# Why,\nand how. #}\na: 1\n  # Why.\n# {{ mark }}\n",
            "a: 1\n# {{ b }}\n",
        ),
        ("a.md", "Run:\n```sh\nls\n```\n", "Type this:\n```sh\nls\n```\n", "Run:\n```sh\nls -l\n```\n"),
        ("a.py", "A = 0\n", 'A = 0\n"""Why."""\n', "A = False\n"),
    ],
)
def test_only_code_changes_a_fingerprint(tmp_path, name, before, commented, changed):
    def fingerprint_with(text):
        write(tmp_path, f"room/{name}", text)
        return fingerprint(tmp_path, tmp_path / STORY, ["room"], ["test_a"])

    write(tmp_path, STORY, "def test_a(): pass")
    assert fingerprint_with(before) == fingerprint_with(commented) != fingerprint_with(changed)


def test_a_fingerprint_has_the_helpers_of_a_test_but_not_the_harness(tmp_path):
    def fingerprint_with(name, text):
        write(tmp_path, f"tests/lab/{name}", text)
        return fingerprint(tmp_path, tmp_path / STORY, [], ["test_a"])

    write(tmp_path, STORY, "import platform_lab\nfrom site_of_shop import build")
    write(tmp_path, "tests/lab/site_of_shop.py", "SCRIPT = 'shop.sh'")
    first = fingerprint_with("shop.sh", "ls")
    assert fingerprint_with("platform_lab.py", "CHANGED = True") == first != fingerprint_with("shop.sh", "ls -l")


def test_the_record_names_only_present_files():
    assert read_passes().keys() <= set(recorded_files())
