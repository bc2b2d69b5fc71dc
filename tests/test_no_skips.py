"""The option --no-skips, with which CI finds unit tests that run nowhere."""

import shutil
import subprocess
import sys

import pytest


@pytest.mark.parametrize(
    ("second", "options", "status"),
    [
        ("def test_b(): pytest.skip('no gpg')", [], 0),
        ("def test_b(): pass", ["--no-skips"], 0),
        ("def test_b(): pytest.skip('no gpg')", ["--no-skips", "--numprocesses=1"], 1),
        ("pytest.importorskip('not_installed')", ["--no-skips"], 1),
    ],
)
def test_a_skip_fails_the_run_only_with_the_option(root, tmp_path, second, options, status):
    shutil.copy(root / "tests/conftest.py", tmp_path)
    shutil.copytree(root / "tests/record", tmp_path / "record")
    (tmp_path / "test_a.py").write_text("def test_a(): pass\n")
    (tmp_path / "test_b.py").write_text(f"import pytest\n{second}\n")
    command = [sys.executable, "-m", "pytest", f"--basetemp={tmp_path / 'tmp'}", *options]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
    assert done.returncode == status, done.stdout + done.stderr
    assert ("they run nowhere" in done.stdout) == bool(status)
