"""The recipe for the add-on `workbench`: uv on Debian's Python. The official image also has git and compilers."""

from __future__ import annotations

from collections.abc import Iterator

from mlops_infra.builds.addon_images import AddonImages
from mlops_infra.builds.python_image import python_image
from mlops_infra.builds.recipes import AddonRecipe
from mlops_infra.mirror.oci import Image, LayerFile, layer_of_files
from mlops_infra.mirror.uv import uv_program
from mlops_infra.model.releases.addons import addon_images

__all__ = ["RECIPE"]


def _images(maker: AddonImages, _: str) -> Iterator[Image]:
    reference = addon_images("workbench", maker.versions)["uv"]
    uv = layer_of_files([LayerFile(uv_program(maker.cache), "/usr/local/bin/uv")], maker.cache, "uv")
    yield Image(reference, (*python_image(reference, maker.cache, maker.say).layers, uv))


RECIPE = AddonRecipe(lambda *_: (), _images)
