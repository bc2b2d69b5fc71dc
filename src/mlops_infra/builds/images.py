"""Builds the images of the platform, with the names and properties of the official ones."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import replace
from importlib.resources import as_file, files
from pathlib import Path

from mlops_infra.builds.addon_images import AddonImages
from mlops_infra.builds.base_image import base_layer, base_root
from mlops_infra.builds.components import CONTROL_PLANE, flannel
from mlops_infra.builds.golang import Toolchain
from mlops_infra.builds.ingress import ingress_image
from mlops_infra.builds.official import like_official, official
from mlops_infra.builds.python_image import python_image
from mlops_infra.builds.recipes import recipes
from mlops_infra.mirror.cache import Cache, Recipe, sha256_file
from mlops_infra.mirror.oci import Image, Layer, LayerFile, layer_of_files
from mlops_infra.mirror.programs import run
from mlops_infra.mirror.progress import Say
from mlops_infra.mirror.versions import MirrorPlan
from mlops_infra.model.releases.addons import addon_images

__all__ = ["ImageMaker"]

LOADER = Path("/lib64/ld-linux-x86-64.so.2")


class ImageMaker:
    """Builds the images of a plan. `programs` maps a component to the directory of its binaries."""

    def __init__(self, plan: MirrorPlan, programs: Mapping[str, Path], shells: Path, cache: Cache, say: Say) -> None:
        self._plan = plan
        self._programs = programs
        self._shells = shells
        self._cache = cache
        self._say = say

    def all(self, toolchain: Toolchain) -> Iterable[Image]:
        return (like_official(image, self._shells, self._cache) for image in self._contents(toolchain))

    def _contents(self, toolchain: Toolchain) -> Iterable[Image]:
        plan, versions = self._plan, self._plan.versions
        k8s = "registry.k8s.io"
        if "kubernetes" in plan.components:
            yield self._pause(toolchain)
            for name in CONTROL_PLANE:
                below = base_layer(self._cache, self._say) if name == "kube-proxy" else self._loader()
                where = f"{k8s}/{name}:v{versions.kubernetes}"
                yield self._image(where, "kubernetes", {name: f"/usr/local/bin/{name}"}, below)
        if "etcd" in plan.components:
            yield self._etcd()
        if "coredns" in plan.components:
            yield self._image(f"{k8s}/coredns/coredns:v{versions.coredns}", "coredns", {"coredns": "/coredns"})
        if "flannel" in plan.components:
            programs = {name: f"/opt/bin/{name}" for name in flannel(versions.flannel).commands}
            yield self._image(
                f"ghcr.io/flannel-io/flannel:v{versions.flannel}",
                "flannel",
                programs,
                base_layer(self._cache, self._say),
            )
            yield self._flannel_cni()
        if "metallb" in plan.components:
            for part in ("controller", "speaker"):
                where = f"quay.io/metallb/{part}:v{versions.metallb}"
                yield self._image(where, "metallb", {f"metallb-{part}": f"/{part}"})
        if "ingress" in plan.components:
            where = f"{k8s}/ingress-nginx/controller:v{versions.ingress_nginx}"
            self._say(f"image {where} (with substitutes)")
            yield ingress_image(where, self._programs["ingress"], toolchain=toolchain, cache=self._cache, say=self._say)
        if "traefik" in plan.components:
            where, program = f"docker.io/library/traefik:v{versions.traefik}", "/usr/local/bin/traefik"
            image = self._image(where, "traefik", {"traefik": program}, remark=" (with substitutes)")
            yield replace(image, entrypoint=(program,))

        maker = AddonImages(versions, self._programs, self._shells / "busybox", self._cache, self._say, toolchain)
        if "monitoring" in plan.components:
            yield from maker.monitoring()
        yield from (image for recipe, part in recipes(plan) for image in recipe.images(maker, part))

        if "examples" in plan.components:
            yield python_image(f"docker.io/library/python:{versions.python}", self._cache, self._say)

    def _image(
        self, reference: str, component: str, binaries: Mapping[str, str], *below: Layer, remark: str = ""
    ) -> Image:
        """An image with programs of a component; `binaries` has the path in the image for each."""
        self._say(f"image {reference}{remark}")
        home, may_bind = self._programs[component], official(reference).may_bind
        parts = [LayerFile(home / name, path, may_bind=path in may_bind) for name, path in binaries.items()]
        return Image(reference, (*below, layer_of_files(parts, self._cache, "-".join(binaries))))

    def _loader(self) -> Layer:
        """The loader of libc: from 1.33 on conda-forge links the programs of Kubernetes so that they need it."""
        library = base_root(self._cache, self._say) / f"usr/lib/x86_64-linux-gnu/{LOADER.name}"
        return layer_of_files([LayerFile(library, str(LOADER))], self._cache, "loader")

    def _etcd(self) -> Image:
        reference = self._plan.versions.etcd_reference
        self._say(f"image {reference}")
        built = (name for name in ("etcd", "etcdctl", "etcdutl") if name in self._programs)
        parts = [LayerFile(self._programs[name] / name, f"/usr/local/bin/{name}") for name in built]
        return Image(reference, (layer_of_files(parts, self._cache, "etcd"),))

    def _flannel_cni(self) -> Image:
        """The Go module proxy does not have Flannel's CNI plugin: the image contains a substitute with the same
        name."""
        reference = addon_images("flannel", self._plan.versions)["plugin"]
        self._say(f"image {reference} (substitute)")
        with as_file(files("mlops_infra.builds.stand_ins").joinpath("flannel-cni")) as plugin:
            layer = layer_of_files([LayerFile(plugin, "/flannel")], self._cache, "flannel-cni")
        return Image(reference, (layer,))

    def _pause(self, toolchain: Toolchain) -> Image:
        """The pause program, which is one C file in the source code of Kubernetes."""
        versions = self._plan.versions
        reference = f"registry.k8s.io/pause:{versions.pause}"
        self._say(f"image {reference}")
        scratch = self._cache.root / ".modules"
        source = toolchain.module("k8s.io/kubernetes", f"v{versions.kubernetes}", scratch) / "build/pause/linux/pause.c"
        recipe: Recipe = {"kind": "pause", "source": sha256_file(source), "version": versions.pause}

        def make(into: Path) -> None:
            define = f"-DVERSION={versions.pause}"
            run(["gcc", "-Os", "-static", "-s", "-o", into / "pause", source, define], what="compile pause")

        home = self._cache.product("pause", recipe, make)
        layer = layer_of_files([LayerFile(home / "pause", "/pause")], self._cache, "pause")
        return Image(reference, (layer,))
