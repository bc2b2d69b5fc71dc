"""Builds the Python image for `examples/ml-service` with Debian's Python and the name of the public image."""

from __future__ import annotations

import shutil
from pathlib import Path

from mlops_infra.lab.mirror.cache import Cache, Recipe, sha256_file
from mlops_infra.lab.mirror.debian import python_packages
from mlops_infra.lab.mirror.oci import Image, files_below, layer_of_files
from mlops_infra.lab.mirror.programs import run
from mlops_infra.lab.mirror.progress import MirrorError, Say

__all__ = ["python_image"]

_UNREAD = ("doc", "man", "locale", "lintian", "info", "bug", "python-wheels", "perl", "bash-completion")
_LEFT_OUT = ("idlelib", "lib2to3", "pydoc_data", "turtledemo", "test", "ensurepip")


def python_image(reference: str, cache: Cache, say: Say) -> Image:
    """An image with Python and its standard library, without pip; the paths are those of the public image."""
    debs = sorted(python_packages(cache, say).glob("*.deb"))
    recipe: Recipe = {"kind": "python-root", "debs": {deb.name: sha256_file(deb) for deb in debs}, "form": 1}

    def make(into: Path) -> None:
        say(f"root file system of the image {reference}, with Debian's Python")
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
        interpreter = root / "usr" / "bin" / "python3"
        if not interpreter.exists():
            raise MirrorError("the Debian packages have no python3")
        (root / "usr/local/bin").mkdir(parents=True, exist_ok=True)
        for name in ("python", "python3"):
            (root / "usr/local/bin" / name).symlink_to("/usr/bin/python3")

    root = cache.product("python-root", recipe, make) / "root"
    say(f"image {reference} (Debian's Python)")
    return Image(reference, (layer_of_files(files_below(root), cache, "python"),))
