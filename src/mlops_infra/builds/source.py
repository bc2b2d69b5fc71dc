"""Builds a mirror from Go modules and Debian packages, for networks without access to the public repositories."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path

from mlops_infra.builds import components as programs
from mlops_infra.builds.addon_images import AddonImages
from mlops_infra.builds.conda import helm_from_conda, kubernetes_from_conda
from mlops_infra.builds.golang import GoProgram, Toolchain, build, find_go, libraries_of
from mlops_infra.builds.images import ImageMaker
from mlops_infra.builds.packages import containerd_package, kubernetes_packages
from mlops_infra.builds.recipes import recipes
from mlops_infra.builds.traefik import build_traefik, traefik_recipe
from mlops_infra.mirror.cache import Cache, Recipe, sha256_file
from mlops_infra.mirror.deb import Deb
from mlops_infra.mirror.debian import BASE_CODENAME, closure, ingredients
from mlops_infra.mirror.kubeadm_images import with_images_of
from mlops_infra.mirror.layout import MirrorLayout
from mlops_infra.mirror.programs import missing_programs
from mlops_infra.mirror.progress import Compiling, MirrorError, Say
from mlops_infra.mirror.versions import PLATFORM_PACKAGES, MirrorPlan
from mlops_infra.render.catalogue import HELM_FROM_CONDA, Artifact, version_key

__all__ = ["fill_from_source"]

MODULES = {
    "flannel": "github.com/flannel-io/flannel",
    "metallb": "go.universe.tf/metallb",
    "nvidia_device_plugin": "github.com/NVIDIA/k8s-device-plugin",
    "cloudnative_pg": "github.com/cloudnative-pg/cloudnative-pg",
    "kueue": "sigs.k8s.io/kueue",
}
"""The Go modules that have the pinned manifests of these components, at the paths of their repositories."""


def fill_from_source(layout: MirrorLayout, plan: MirrorPlan, say: Say) -> tuple[str, ...]:
    """Builds the mirror, and returns its images. Results are cached, so an interrupted build continues where it
    stopped."""
    if missing := missing_programs("gcc", "dpkg-deb", "apt-get", "gpg", "zstd"):
        raise MirrorError(
            "programs are missing to build a mirror from source", remedy=f"apt-get install {' '.join(missing)}"
        )
    layout.digests_file.unlink(missing_ok=True)  # images built from source have other digests
    cache = layout.products
    toolchain = find_go(cache, say)
    # Downloads first: a missing connection is then detected within seconds, not after the builds.
    debian = {codename: closure(codename, cache, say) for codename in plan.codenames}
    site = _Source(layout, plan, cache, toolchain, say)
    site.write_files()
    built = site.build_programs()
    if "kubernetes" in built:
        site = replace(site, plan=with_images_of(built["kubernetes"] / "kubeadm", plan))
    for codename in plan.codenames:
        site.fill_repository(codename, debian[codename], built)
    site.fill_registry(built)
    return site.plan.images


@dataclass(frozen=True, slots=True)
class _Source:
    layout: MirrorLayout
    plan: MirrorPlan
    cache: Cache
    toolchain: Toolchain
    say: Say

    def write_files(self) -> None:
        versions, parts = self.plan.versions, self.plan.components
        for item in (one for addon in self.plan.addons for one in addon.mirror_files(versions, parts)):
            name, path = version_key(item.name), item.url.split("/", 6)[-1]
            if name in MODULES:
                self._write_file(item, MODULES[name], f"v{item.version}", path)
            elif name == "ingress_nginx":
                self._write_file(item, *programs.INGRESS_MODULE, path)
        if "helm" in self.plan.components:
            self._put_file(HELM_FROM_CONDA, helm_from_conda(self.cache))

    def _write_file(self, item: Artifact, module: str, number: str, path: str) -> None:
        self._put_file(item, self.toolchain.module(module, number, self.cache.root / ".modules") / path)

    def _put_file(self, item: Artifact, found: Path) -> None:
        if sha256_file(found) != item.sha256:
            raise MirrorError(f"{found} is not the pinned file", cause="another source")
        target = self.layout.files / item.mirror_path
        target.parent.mkdir(parents=True, exist_ok=True)
        target.write_bytes(found.read_bytes())
        self.say(f"file {item.mirror_path}")

    def build_programs(self) -> dict[str, Path]:
        """The directory with the binaries of each program.

        Kubernetes is first: it names the versions of etcd and CoreDNS, and brings the libraries of the others. These
        are built one at a time: two builds at once would both compile the libraries that they share.
        """
        plan, built = self.plan, dict[str, Path]()
        libraries = libraries_of(plan.versions.kubernetes, self.cache, self.toolchain)
        has_kubernetes = "kubernetes" in plan.components
        if has_kubernetes and (found := kubernetes_from_conda(plan.versions.kubernetes, self.cache, self.say)):
            built["kubernetes"] = found
            plan = with_images_of(found / "kubeadm", plan)
        missing = sum(
            one.name not in built and not self.cache.has(one.name, one.recipe(self.toolchain))
            for one in replace(self, plan=plan)._programs()
        )
        has_traefik = "traefik" in plan.components
        if has_traefik and not self.cache.has("traefik", traefik_recipe(plan.versions.traefik, self.toolchain)):
            missing += 1
        compiling = Compiling(self.say, missing)

        def made(program: GoProgram) -> Path:
            compiled = partial(compiling.one_more, program.name)
            return build(program, self.cache, self.toolchain, self.say, libraries=libraries, compiled=compiled)

        if has_kubernetes and "kubernetes" not in built:
            built["kubernetes"] = made(programs.kubernetes(plan.versions.kubernetes))
            plan = with_images_of(built["kubernetes"] / "kubeadm", plan)
        others = [one for one in replace(self, plan=plan)._programs() if one.name not in built]
        built |= {one.name: made(one) for one in others}
        if has_traefik:
            compiled = partial(compiling.one_more, "traefik")
            built["traefik"] = build_traefik(plan.versions.traefik, self.cache, self.toolchain, self.say, compiled)
        self.say.count("", 0, 0)  # ends the count of programs
        return built

    def _programs(self) -> tuple[GoProgram, ...]:
        versions = self.plan.versions
        offered: dict[str, tuple[GoProgram, ...]] = {
            "kubernetes": (programs.kubernetes(versions.kubernetes), programs.crictl()),
            "containerd": (programs.containerd(versions.containerd),),
            "cni": (programs.cni_plugins(versions.cni),),
            "etcd": programs.etcd(versions.etcd),
            "coredns": (programs.coredns(versions.coredns),),
            "flannel": (programs.flannel(versions.flannel),),
            "metallb": (programs.metallb(versions.metallb),),
            "ingress": (programs.ingress(versions.ingress_nginx),),
            "monitoring": (programs.kube_state_metrics(versions.kube_state_metrics),),
        }
        wanted = {one.name: one for name, made in offered.items() if name in self.plan.components for one in made}
        wanted |= {one.name: one for recipe, part in recipes(self.plan) for one in recipe.programs(versions, part)}
        return tuple(wanted.values())

    def fill_repository(self, codename: str, debian: Path, built: Mapping[str, Path]) -> None:
        ours = [self._deb(deb) for deb in self._debs(codename, built)]
        repository = self.layout.repository(codename)
        repository.fill([*sorted(debian.glob("*.deb")), *ours], keep=PLATFORM_PACKAGES)
        self.layout.publish(repository)
        self.say(f"apt repository {codename}: {len(repository.packages())} packages, signed")

    def _debs(self, codename: str, built: Mapping[str, Path]) -> tuple[Deb, ...]:
        versions = self.plan.versions
        debs: list[Deb] = []
        if {"kubernetes", "cni"} <= built.keys():
            debs += kubernetes_packages(versions, built["kubernetes"], built["crictl"], built["cni"])
        if "containerd" in built:
            runc = ingredients(codename, self.cache, self.say) / "runc"
            debs.append(containerd_package(versions, built["containerd"], runc))
        busybox = ingredients(BASE_CODENAME, self.cache, self.say) / "busybox"
        maker = AddonImages(versions, built, busybox, self.cache, self.say, self.toolchain)
        debs += (deb for recipe, _ in recipes(self.plan) for deb in recipe.packages(maker))
        return tuple(debs)

    def _deb(self, deb: Deb) -> Path:
        recipe: Recipe = {
            "kind": "deb",
            "compression": "zstd",
            "control": deb.control(),
            "scripts": deb.scripts,
            "links": deb.links,
            "files": [
                [
                    one.path,
                    one.mode,
                    one.conffile,
                    sha256_file(one.source) if isinstance(one.source, Path) else one.source.hex(),
                ]
                for one in deb.files
            ],
        }
        if not self.cache.has(f"deb-{deb.name}", recipe):
            self.say(f"package {deb.name} {deb.version}")
        home = self.cache.product(f"deb-{deb.name}", recipe, deb.write)
        return home / deb.filename

    def fill_registry(self, built: Mapping[str, Path]) -> None:
        shells = ingredients(BASE_CODENAME, self.cache, self.say)
        maker = ImageMaker(self.plan, built, shells, self.cache, self.say)
        for image in maker.all(self.toolchain):
            self.layout.registry.put(image)
