"""The stand-in for HAProxy's official image: Debian's build of the same branch, with its libraries."""

from __future__ import annotations

import shutil
from pathlib import Path

from mlops_infra.builds.buildpack_deps import remove
from mlops_infra.mirror.cache import Cache, Recipe, sha256_file
from mlops_infra.mirror.debian import image_packages
from mlops_infra.mirror.oci import Layer, layer_of_tree
from mlops_infra.mirror.programs import run
from mlops_infra.mirror.progress import Say

__all__ = ["haproxy_command", "haproxy_layer"]

_PROGRAM = "usr/local/sbin/haproxy"


def _root(cache: Cache, say: Say) -> Path:
    folder = image_packages("haproxy", ("haproxy",), cache, say)
    debs = [deb for deb in sorted(folder.glob("*.deb")) if deb.name.startswith(("haproxy_", "lib", "zlib"))]

    def make(into: Path) -> None:
        root = into / "root"
        for deb in debs:
            run(["dpkg-deb", "-x", deb, root], what=f"unpack {deb.name}")
        (root / _PROGRAM).parent.mkdir(parents=True)
        (root / "usr/sbin/haproxy").rename(root / _PROGRAM)
        remove(root, ("etc", "usr/bin", "usr/sbin", "usr/share", "usr/lib/*/gconv"))
        (root / "var/lib/haproxy").mkdir(parents=True, exist_ok=True)
        (root / "lib64").symlink_to("usr/lib64")

    recipe: Recipe = {"debs": {deb.name: sha256_file(deb) for deb in debs}, "code": sha256_file(Path(__file__))}
    return cache.product("haproxy-root", recipe, make) / "root"


def haproxy_layer(cache: Cache, say: Say) -> Layer:
    """The layer with the program where the official image has it. Raises MirrorError."""
    root = _root(cache, say)

    def fill(into: Path) -> None:
        shutil.copytree(root, into, symlinks=True, dirs_exist_ok=True)

    return layer_of_tree(fill, {"root": root.parent.name}, cache, "haproxy")


def haproxy_command(cache: Cache, say: Say) -> list[str]:
    """The command that runs that program on this machine, for tests and benchmarks. Raises MirrorError."""
    root = _root(cache, say)
    libraries = root / "usr/lib/x86_64-linux-gnu"
    return [str(libraries / "ld-linux-x86-64.so.2"), "--library-path", str(libraries), str(root / _PROGRAM)]
