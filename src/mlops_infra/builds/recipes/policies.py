"""The recipe for the add-on `policies`."""

from __future__ import annotations

from collections.abc import Iterable

from mlops_infra.builds.addon_images import AddonImages
from mlops_infra.builds.base_image import base_layer
from mlops_infra.builds.golang import GoProgram
from mlops_infra.builds.recipes import AddonRecipe
from mlops_infra.mirror.debian import image_packages
from mlops_infra.mirror.oci import Image, files_below, layer_of_files
from mlops_infra.model.releases.addons import addon_images

__all__ = ["RECIPE"]

_MODULE = "github.com/cloudnativelabs/kube-router/v2"
_WITHOUT_AWS = "package routing\n\nfunc (nrc *NetworkRoutingController) disableSourceDestinationCheck() {}\n"


def _program(version: str) -> GoProgram:
    return GoProgram(
        name="kube-router",
        module=_MODULE,
        version=f"v{version}",
        commands={"kube-router": f"{_MODULE}/cmd/kube-router"},
        own=("github.com/vishvananda/", "sigs.k8s.io/knftables", "github.com/moby/"),
        stamps={f"{_MODULE}/pkg/version.Version": f"v{version}"},
        # Only its router, which is off, calls the SDK of AWS, the largest part of the build.
        edits=(("pkg/controllers/routing/aws.go", r"(?s).+", _WITHOUT_AWS),),
    )


def _images(maker: AddonImages, _: str) -> Iterable[Image]:
    reference = addon_images("policies", maker.versions)["enforcer"]
    program = maker.bare(reference, "kube-router", "kube-router", "/usr/local/bin/kube-router")
    debs = image_packages("ipset", ("ipset",), maker.cache, maker.say)
    root = maker.unpacked("ipset-root", sorted(debs.glob("*ipset*.deb")))
    ipset = layer_of_files(files_below(root), maker.cache, "ipset")
    yield Image(reference, (base_layer(maker.cache, maker.say), ipset, *program.layers))


RECIPE = AddonRecipe(lambda versions, _: (_program(versions.kube_router),), _images)
