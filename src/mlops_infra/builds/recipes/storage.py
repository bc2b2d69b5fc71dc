"""The recipe for the add-on `storage`."""

from __future__ import annotations

from collections.abc import Iterable

from mlops_infra.builds.addon_images import AddonImages
from mlops_infra.builds.golang import GoProgram
from mlops_infra.builds.recipes import AddonRecipe
from mlops_infra.mirror.oci import Image, LayerFile, layer_of_files
from mlops_infra.model.releases.addons import addon_images

__all__ = ["RECIPE"]


def _program(version: str) -> GoProgram:
    module = "github.com/rancher/local-path-provisioner"
    return GoProgram(
        name="local-path",
        module=module,
        version=f"v{version}",
        commands={"local-path-provisioner": module},
        stamps={"main.VERSION": f"v{version}"},
    )


def _images(maker: AddonImages, _: str) -> Iterable[Image]:
    reference = f"docker.io/rancher/local-path-provisioner:v{maker.versions.local_path}"
    yield maker.bare(reference, "local-path", "local-path-provisioner", "/usr/bin/local-path-provisioner")
    helper = addon_images("storage", maker.versions)["helper"]
    maker.say(f"image {helper} (Debian's busybox)")
    yield Image(helper, (layer_of_files([LayerFile(maker.busybox, "/bin/busybox")], maker.cache, "busybox"),))


RECIPE = AddonRecipe(lambda versions, _: (_program(versions.local_path),), _images)
