"""A run's own environment, which shares only large libraries with the cached one."""

import stat
from pathlib import Path

import pytest

from mlops_infra.pod.install.cloning import clone, keep_compiled

PACKAGE = "lib/python3.13/site-packages/a"


@pytest.fixture
def pair(write, tmp_path):
    original, own = tmp_path / "cached", tmp_path / "view/own"
    files = {f"{PACKAGE}/{name}": "1" for name in ("kept.py", "replaced.py", "settings.yaml")}
    files |= {"bin/tool.py": f"#!{original}/bin/python", "bin/python": Path("/usr/bin/python3"), "used": ""}
    files |= dict.fromkeys((f"{PACKAGE}/large.so", "bin/python3.13"), "\x7fELF" + "1" * 2**20)
    write(files | {"bin/alias": original / "bin/tool.py", f"{PACKAGE}/weights": "1" * 2**20}, "cached")
    (original / "bin/tool.py").chmod(0o755)
    (original / PACKAGE / "settings.yaml").chmod(0o444)
    clone(original, own)
    return original, own


def test_it_is_a_copy_but_for_links_to_large_libraries(pair):
    original, own = pair
    files = [path.relative_to(own) for path in (own / "lib").rglob("*") if path.is_file()] + [Path("bin/python3.13")]
    assert [path.name for path in files if (own / path).samefile(original / path)] == ["large.so"]
    assert (own / PACKAGE / "large.so").is_symlink()
    for path in files:
        assert (own / path).read_bytes() == (original / path).read_bytes()
        assert (own / path).stat().st_mtime_ns == (original / path).stat().st_mtime_ns
        assert (own / path).stat().st_mode & stat.S_IWUSR


def test_scripts_and_links_lead_to_the_clone(pair):
    _, own = pair
    assert (own / "bin/alias").read_text() == f"#!{own}/bin/python" and (own / "bin/tool.py").stat().st_mode & 0o100
    assert (own / "bin/python").readlink() == Path("/usr/bin/python3")


def test_only_what_was_compiled_from_unchanged_code_is_kept(pair):
    original, own = pair
    (own / PACKAGE / "__pycache__").mkdir()
    for name in ("replaced", "added"):
        (own / PACKAGE / f"{name}.py").write_text("2")
    for name in ("kept", "replaced", "added"):
        (own / PACKAGE / f"__pycache__/{name}.cpython-313.pyc").touch()
    keep_compiled(own, original)
    assert [path.name for path in original.rglob("*.pyc")] == ["kept.cpython-313.pyc"]
