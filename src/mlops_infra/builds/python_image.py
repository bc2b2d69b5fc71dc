"""Builds the Python image for `examples/ml-service` with Debian's Python and the name of the public image."""

from __future__ import annotations

import shutil
import sys
from pathlib import Path

from mlops_infra.mirror.cache import Cache, Recipe, sha256_file
from mlops_infra.mirror.debian import python_packages
from mlops_infra.mirror.oci import Image, files_below, layer_of_files
from mlops_infra.mirror.programs import run
from mlops_infra.mirror.progress import MirrorError, Say
from mlops_infra.mirror.uv import uv_program
from mlops_infra.mirror.wheels import pip_settings

__all__ = ["python_image", "with_packages"]

_UNREAD = ("doc", "man", "locale", "lintian", "info", "bug", "python-wheels", "perl", "bash-completion")
_LEFT_OUT = ("idlelib", "lib2to3", "pydoc_data", "turtledemo", "test", "ensurepip")


def python_image(reference: str, cache: Cache, say: Say) -> Image:
    """An image with Python and its standard library and pip; the paths are those of the public image."""
    say(f"image {reference} (Debian's Python)")
    return Image(reference, (layer_of_files(files_below(_root(cache, say)), cache, "python"),))


def with_packages(reference: str, packages: tuple[str, ...], cache: Cache, say: Say) -> Image:
    """That image with packages from PyPI, as `pip install` leaves them: compiled, and with their commands."""
    root = _root(cache, say)
    (library,) = (root / "usr/lib").glob("python3.*")
    native = root / "usr/lib/x86_64-linux-gnu"
    python: list[str | Path] = [
        native / "ld-linux-x86-64.so.2",
        "--library-path",
        native,
        root / "usr/bin" / library.name,
    ]

    def make(into: Path) -> None:
        say(f"downloading {', '.join(packages)}")
        target, version = into / "packages", library.name.removeprefix("python")
        _install(packages, target, version, cache)
        for command in (target / "bin").iterdir():
            command.write_bytes(b"#!/usr/bin/python3\n" + command.read_bytes().partition(b"\n")[2])
        (target / "bin").rename(into / "bin")
        # Files in layers have no times to compare.
        program = "import compileall as c, py_compile as p, sys; c.compile_dir(sys.argv[1], quiet=2, workers=1, "
        program += "invalidation_mode=p.PycInvalidationMode.UNCHECKED_HASH)"
        run([*python, "-IB", "-c", program, target], what=f"compile {packages[0]}")

    home = cache.product("python-packages", {"kind": "uv", "packages": packages, "python": library.name}, make)
    files = [
        *files_below(home / "packages", f"/usr/local/lib/{library.name}/dist-packages"),
        *files_below(home / "bin", "/usr/local/bin"),
    ]
    return Image(reference, (*python_image(reference, cache, say).layers, layer_of_files(files, cache, "packages")))


def _install(packages: tuple[str, ...], target: Path, python: str, cache: Cache) -> None:
    """It takes uv, because pip would evaluate the packages' markers for the Python that runs it."""
    command: list[str | Path] = [uv_program(cache), "pip", "install", "--quiet", "--no-cache", "--only-binary=:all:"]
    command += [f"--python={sys.executable}", f"--python-version={python}", f"--target={target}", *packages]
    run(command, what=f"install {packages[0]}", env=pip_settings())


def _root(cache: Cache, say: Say) -> Path:
    debs = sorted(python_packages(cache, say).glob("*.deb"))
    recipe: Recipe = {"kind": "python-root", "debs": {deb.name: sha256_file(deb) for deb in debs}, "form": 1}

    def make(into: Path) -> None:
        say("root file system of images with Debian's Python")
        root = into / "root"
        for name in ("bin", "sbin", "lib", "lib64"):
            (root / "usr" / name).mkdir(parents=True, exist_ok=True)
            (root / name).symlink_to(f"usr/{name}")
        for deb in debs:
            run(["dpkg-deb", "-x", deb, root], what=f"unpack {deb.name}")
        for name in _UNREAD:
            shutil.rmtree(root / "usr" / "share" / name, ignore_errors=True)
        for library in (root / "usr" / "lib").glob("python3.*"):
            for name in _LEFT_OUT:
                shutil.rmtree(library / name, ignore_errors=True)
            (library / "EXTERNALLY-MANAGED").unlink(missing_ok=True)
        interpreter = root / "usr" / "bin" / "python3"
        if not interpreter.exists():
            raise MirrorError("the Debian packages have no python3")
        (root / "usr/local/bin").mkdir(parents=True, exist_ok=True)
        for name in ("python", "python3"):
            (root / "usr/local/bin" / name).symlink_to("/usr/bin/python3")

    return cache.product("python-root", recipe, make) / "root"
