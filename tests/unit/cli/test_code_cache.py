"""The cache of compiled code saves compilations, and changes no result."""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest

PROGRAM = """
import pathlib, sys, jinja2
from mlops_infra.cache import keeping_compiled_code
from mlops_infra.render import environment

environment.template_path = pathlib.Path
compiled = []
with keeping_compiled_code():
    environment.template_environment(".sh")
    sys.addaudithook(lambda event, details: event == "compile" and compiled.append(details[1]))
    texts = [environment.render(name, word=sys.argv[1]) for name in ("a.sh.j2", "a.service.j2")]
    print(sum(name.endswith(".j2") for name in compiled), *texts, sep="|", end="")
"""


@pytest.fixture
def home(tmp_path: Path) -> Path:
    (tmp_path / "part.j2").write_text("{{ word }} {{ 'c d' }}")
    for name in ("a.sh.j2", "a.service.j2"):
        (tmp_path / name).write_text("{% include 'part.j2' %}")
    return tmp_path


def run(home: Path, word: str = "a b") -> tuple[int, list[str]]:
    """The number of compilations, and the rendered texts."""
    command, environment = [sys.executable, "-c", PROGRAM, word], {**os.environ, "XDG_CACHE_HOME": str(home)}
    count, *texts = subprocess.check_output(command, cwd=home, env=environment, text=True).split("|")
    return int(count), texts


def test_a_second_run_compiles_nothing_and_has_its_own_values(home: Path) -> None:
    assert run(home, "a secret")[0] == 4
    assert run(home) == (0, ["'a b' 'c d'", "a b c d"])
    (file,) = home.glob("mlops-infra/*")
    assert b"a secret" not in file.read_bytes()


def test_an_edited_template_is_compiled_again(home: Path) -> None:
    run(home)
    (home / "part.j2").write_text("new")
    assert run(home) == (2, ["new", "new"])


@pytest.mark.parametrize(
    "spoil",
    [
        pytest.param(lambda file: file.write_bytes(file.read_bytes().replace(b"c d", b"c e")), id="damaged"),
        pytest.param(lambda file: file.write_bytes(bytes(4)), id="zeros"),
        pytest.param(lambda file: file.chmod(0o660), id="others may write"),
        pytest.param(
            lambda file: os.chown(file, 65534, 65534),
            id="another owner",
            marks=[pytest.mark.tools, pytest.mark.skipif(os.geteuid() != 0, reason="needs root")],
        ),
    ],
)
def test_a_doubtful_cache_is_replaced(home: Path, spoil: Callable[[Path], object]) -> None:
    first = run(home)
    spoil(*home.glob("mlops-infra/*"))
    assert run(home) == first
    assert run(home)[0] == 0


def test_a_cache_that_cannot_be_written_only_costs_time(home: Path) -> None:
    (home / "mlops-infra").touch()
    assert run(home)[1] == ["'a b' 'c d'", "a b c d"]
