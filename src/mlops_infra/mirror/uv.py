"""The program uv, from its makers' wheel on PyPI."""

from __future__ import annotations

import sys
from pathlib import Path

from mlops_infra.mirror.cache import Cache
from mlops_infra.mirror.programs import run
from mlops_infra.model.releases.addons import addon_images

__all__ = ["uv_program"]


def uv_program(cache: Cache) -> Path:
    """The version that pods have."""
    version = addon_images("workbench", None)["uv"].partition(":")[2].partition("-")[0]

    def make(into: Path) -> None:
        pip = (sys.executable, "-m", "pip", "install", "--quiet", "--no-compile", "--only-binary=:all:")
        run([*pip, "--target", into, f"uv=={version}"], what="download uv")

    return cache.product("uv", {"kind": "pip", "uv": version}, make) / "bin" / "uv"
