"""Only a whole pass at a commit gets into the record. Real runs of pytest in a small repository show that."""

import json
import os
import shutil
import subprocess
import sys

import pytest

from maintenance.oldest import listing, run_for
from passes import RECORD, ROOT, behind_the_pod_programs, read_passes, recorded_files

FILES = {
    "lab/test_good": "def test_a(): pass\ndef test_b(): pass\n@pytest.mark.xfail(reason='known')\ndef test_c(): 1 / 0",
    "lab/test_fails": "def test_a(): pass\ndef test_b(): 1 / 0",
    "lab/test_skips": "def test_a(): pass\ndef test_b(): pytest.skip()",
    "vm/test_bad_end": "@pytest.fixture\ndef lab(): yield; 1 / 0\n@pytest.mark.xfail\ndef test_a(lab): pass",
    "unit/test_unit": "def test_a(): pass",
}
GOOD = "tests/lab/test_good.py"


def git(checkout, *words):
    identity = ("-c", "user.name=test", "-c", "user.email=test@example.test", "-c", "commit.gpgsign=false")
    return subprocess.check_output(["git", *identity, *words], cwd=checkout, text=True).strip()


@pytest.fixture
def checkout(tmp_path, monkeypatch):
    for name in ("CI", "MLOPS_INFRA_TEST_PLATFORM"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    for name, text in FILES.items():
        (file := tmp_path / f"tests/{name}.py").parent.mkdir(parents=True, exist_ok=True)
        file.write_text(f"import pytest\n{text}\n")
    for name in ("conftest.py", "passes.py"):
        shutil.copy(ROOT / "tests" / name, tmp_path / "tests")
    (tmp_path / RECORD).write_text("{}")
    (tmp_path / "pytest.ini").write_text("[pytest]\n")
    (tmp_path / ".gitignore").write_text("__pycache__\n.hypothesis\n")
    for words in (("init", "-q"), ("add", "."), ("commit", "-qm", "first")):
        git(tmp_path, *words)
    return tmp_path


def pytest_in(checkout, *words, **variables):
    command = [sys.executable, "-m", "pytest", *words]
    return subprocess.run(
        command, cwd=checkout, env=os.environ | variables, capture_output=True, text=True, check=False
    )


def test_only_a_file_whose_tests_have_all_passed_is_recorded(checkout):
    pytest_in(checkout, "tests")
    passes = read_passes(checkout)
    assert list(passes) == [GOOD] and passes[GOOD]["commit"] == git(checkout, "rev-parse", "--short=8", "HEAD")


@pytest.mark.parametrize(
    "words", [(f"{GOOD}::test_a",), (GOOD, "-k", "test_a"), (GOOD, "--collect-only"), (GOOD, "--setup-plan")]
)
def test_a_part_of_a_file_is_no_pass(checkout, words):
    assert pytest_in(checkout, *words).returncode == 0
    assert read_passes(checkout) == {}


def test_neither_ci_nor_uncommitted_code_records_a_pass(checkout):
    assert "CI changes no file" in pytest_in(checkout, GOOD, CI="true").stdout
    (checkout / "new.py").touch()
    assert "not that of a commit" in pytest_in(checkout, GOOD).stdout
    assert read_passes(checkout) == {}


def test_an_edit_during_the_run_keeps_it_from_being_recorded(checkout):
    (checkout / GOOD).write_text("def test_a(): open('edited.py', 'w').close()")
    git(checkout, "commit", "-qam", "second")
    assert "has changed during the run" in pytest_in(checkout, GOOD).stdout and read_passes(checkout) == {}


def test_the_oldest_run_first_unless_they_would_not_fit(checkout):
    earlier = {"commit": "0" * 8, "date": "2020-01-01T00:00Z", "seconds": 7200}
    slow = dict.fromkeys(("tests/lab/test_fails.py", "tests/vm/test_bad_end.py"), earlier)
    (checkout / RECORD).write_text(json.dumps(slow))
    assert listing(checkout).splitlines()[2] == f"  {GOOD}: no recorded pass"
    assert run_for(60, checkout) == ["tests/lab/test_skips.py"]
    assert read_passes(checkout).keys() == {GOOD, *slow}


def test_a_change_of_the_pod_programs_outdates_the_passes_of_the_ml_files(checkout):
    (checkout / (ml := "tests/lab/test_ml_run.py")).write_text("def test_a(): pass")
    (agent := checkout / "src/mlops_infra/pod/agent.py").parent.mkdir(parents=True)
    agent.touch()
    git(checkout, "add", ".")
    git(checkout, "commit", "-qm", "second")
    assert behind_the_pod_programs(checkout) == [ml]
    pytest_in(checkout, ml, GOOD)
    assert behind_the_pod_programs(checkout) == []
    agent.write_text("changed = True")
    assert behind_the_pod_programs(checkout) == [ml] and ml in listing(checkout).splitlines()[-1]


def test_the_record_names_only_present_files():
    assert read_passes().keys() <= set(recorded_files())
