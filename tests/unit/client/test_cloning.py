"""A run's own environment, which shares most files with the cached one."""

import stat
from pathlib import Path

import pytest

from mlops_infra.pod.cloning import clone, keep_compiled

PACKAGE = "lib/python3.13/site-packages/a"


@pytest.fixture
def pair(write, tmp_path):
    original, own = tmp_path / "cached", tmp_path / "view/own"
    files = {f"{PACKAGE}/{name}": "1" for name in ("kept.py", "replaced.py", "settings.yaml")}
    files |= {"bin/tool.py": f"#!{original}/bin/python", "bin/python": Path("/usr/bin/python3"), "used": ""}
    write(files | {"bin/alias": original / "bin/tool.py", f"{PACKAGE}/weights": "1" * 2**20}, "cached")
    (original / "bin/tool.py").chmod(0o755)
    clone(original, own)
    return original, own


def test_a_file_is_either_its_own_or_read_only(pair):
    original, own = pair
    files = [path for path in own.rglob("*") if path.is_file() and not path.is_symlink()]
    shared = {path.name for path in files if path.samefile(original / path.relative_to(own))}
    assert shared == {"kept.py", "replaced.py", "weights"}
    assert {path.name for path in files if path.stat().st_mode & stat.S_IWUSR} == {"settings.yaml", "tool.py"}


def test_scripts_and_links_lead_to_the_clone(pair):
    _, own = pair
    assert (own / "bin/alias").read_text() == f"#!{own}/bin/python" and (own / "bin/tool.py").stat().st_mode & 0o100
    assert (own / "bin/python").readlink() == Path("/usr/bin/python3")


def test_only_what_was_compiled_from_unchanged_code_is_kept(pair):
    original, own = pair
    (own / PACKAGE / "replaced.py").unlink()
    (own / PACKAGE / "__pycache__").mkdir()
    for name in ("replaced", "added"):
        (own / PACKAGE / f"{name}.py").write_text("2")
    for name in ("kept", "replaced", "added"):
        (own / PACKAGE / f"__pycache__/{name}.cpython-313.pyc").touch()
    keep_compiled(own, original)
    assert [path.name for path in original.rglob("*.pyc")] == ["kept.cpython-313.pyc"]
