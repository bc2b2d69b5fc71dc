"""The program uv, from its makers' wheel on PyPI."""

from __future__ import annotations

from pathlib import Path

from mlops_infra.mirror.cache import Cache
from mlops_infra.mirror.programs import install_wheels
from mlops_infra.model.releases.addons import addon_images

__all__ = ["uv_program"]


def uv_program(cache: Cache) -> Path:
    """The version that pods have."""
    version = addon_images("workbench", None)["uv"].partition(":")[2].partition("-")[0]

    def make(into: Path) -> None:
        install_wheels([f"uv=={version}"], into, what="download uv")

    return cache.product("uv", {"kind": "pip", "uv": version}, make) / "bin" / "uv"
