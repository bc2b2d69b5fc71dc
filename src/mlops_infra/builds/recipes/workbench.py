"""The recipe for the add-on `workbench`: HAProxy's image, and uv's with a sibling for each Python of a run."""

from __future__ import annotations

from collections.abc import Iterator

from mlops_infra.builds.addon_images import AddonImages
from mlops_infra.builds.buildpack_deps import buildpack_layer
from mlops_infra.builds.haproxy import haproxy_layer
from mlops_infra.builds.local_python import DEBIAN_PYTHON, PYTHONS, conda_python_layer, debian_python_layer
from mlops_infra.builds.recipes import AddonRecipe
from mlops_infra.mirror.oci import Image, LayerFile, layer_of_files
from mlops_infra.mirror.uv import uv_program
from mlops_infra.mirror.versions import Versions
from mlops_infra.model.releases.addons import addon_images
from mlops_infra.pod.contract.downloads import with_python_of
from mlops_infra.render.catalogue import ArtifactError

__all__ = ["RECIPE", "uv_images"]

_WITH_LANG = ("3.10", "3.11", "3.12")
"""The Pythons whose official images set LANG."""


def uv_images(versions: Versions) -> dict[str, str]:
    """The name of uv's image for each minor release of Python."""
    reference = addon_images("workbench", versions)["uv"]
    return {minor: with_python_of(reference, minor) for minor in PYTHONS}


def _images(maker: AddonImages, _: str) -> Iterator[Image]:
    yield from _uv_images(maker)
    gateway = addon_images("workbench", maker.versions)["gateway"]
    maker.say(f"image {gateway} (Debian's program)")
    yield Image(gateway, (haproxy_layer(maker.cache, maker.say),))


def _uv_images(maker: AddonImages) -> Iterator[Image]:
    cache, say = maker.cache, maker.say
    base, programs = buildpack_layer(cache, say), uv_program(cache).parent
    uv = layer_of_files([LayerFile(programs / name, f"/usr/local/bin/{name}") for name in ("uv", "uvx")], cache, "uv")
    for minor, reference in uv_images(maker.versions).items():
        try:
            python = conda_python_layer(minor, cache)
            say(f"image {reference} (conda-forge's Python)")
        except ArtifactError as error:
            if minor != DEBIAN_PYTHON:
                say.note(f"{error.brief}: going on without Python {minor} for runs; the next build tries again")
                continue
            say.note(f"{error.brief}: image {reference} gets Debian's Python instead")
            python = debian_python_layer(cache, say)
        env = ["UV_TOOL_BIN_DIR=/usr/local/bin"]
        if minor in _WITH_LANG:
            env.append("LANG=C.UTF-8")
        # Python is on top, so that a node unpacks the other layers once for all siblings.
        yield Image(reference, (base, uv, python), env=tuple(env))


RECIPE = AddonRecipe(lambda *_: (), _images)
