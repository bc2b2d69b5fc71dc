"""The base of the images whose programs call iptables, nft, ip and conntrack."""

from __future__ import annotations

import shutil
from pathlib import Path

from mlops_infra.mirror.cache import Cache, Recipe, sha256_file
from mlops_infra.mirror.debian import BASE_CODENAME, base_packages
from mlops_infra.mirror.oci import Layer, files_below, layer_of_files
from mlops_infra.mirror.programs import run
from mlops_infra.mirror.progress import MirrorError, Say

__all__ = ["base_layer", "base_root"]


def base_layer(cache: Cache, say: Say) -> Layer:
    return layer_of_files(files_below(base_root(cache, say)), cache, "base")


def base_root(cache: Cache, say: Say) -> Path:
    """The directory with the files of that layer."""
    debs = base_packages(cache, say)
    recipe: Recipe = {"kind": "base", "debs": {deb.name: sha256_file(deb) for deb in sorted(debs.glob("*.deb"))}}

    def make(into: Path) -> None:
        say(f"base image from Debian {BASE_CODENAME}'s iptables, iproute2 and conntrack")
        root = into / "root"
        for name in ("bin", "sbin", "lib", "lib64"):
            (root / "usr" / name).mkdir(parents=True, exist_ok=True)
            (root / name).symlink_to(f"usr/{name}")
        for deb in sorted(debs.glob("*.deb")):
            run(["dpkg-deb", "-x", deb, root], what=f"unpack {deb.name}")
        shutil.rmtree(root / "usr" / "share", ignore_errors=True)
        _choose_nft(root / "usr" / "sbin")

    return cache.product("base", recipe, make) / "root"


def _choose_nft(sbin: Path) -> None:
    """Selects the nft variant of iptables, like update-alternatives."""
    if not (sbin / "xtables-nft-multi").exists():
        raise MirrorError("Debian's iptables package has no xtables-nft-multi")
    for name in ("iptables", "ip6tables"):
        for suffix in ("", "-save", "-restore"):
            link = sbin / f"{name}{suffix}"
            link.unlink(missing_ok=True)
            link.symlink_to("xtables-nft-multi")
