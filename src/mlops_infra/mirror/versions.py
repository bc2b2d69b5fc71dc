"""The versions in a mirror, and the image versions of each Kubernetes release."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import asdict, dataclass, fields, make_dataclass, replace
from typing import Any

from mlops_infra.mirror.debian import CODENAMES
from mlops_infra.mirror.progress import MirrorError
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.releases.addons import addon_images, components, is_pinned, supported_addons
from mlops_infra.model.releases.data import etcd_image, parse_version, releases
from mlops_infra.model.sections.versions import following, tested_with
from mlops_infra.phases.addon.capabilities import addon_packages
from mlops_infra.phases.addon.declaration import Addon
from mlops_infra.phases.addon.registry import addons
from mlops_infra.phases.host.distribution import DISTRIBUTION_OF

__all__ = [
    "ASKED_COMPONENTS",
    "DEFAULT_COMPONENTS",
    "DRIVER_PACKAGE",
    "OPTIONAL_COMPONENTS",
    "PLATFORM_PACKAGES",
    "MirrorPlan",
    "Versions",
]

DEFAULT_COMPONENTS = ("kubernetes", "containerd", "etcd", "coredns", "flannel", "cni", "metallb", "ingress")
OPTIONAL_COMPONENTS: tuple[str, ...] = ("examples", "storage", "metrics", "monitoring")
_PARTS = (part for addon in addons() for part in addon.release["images"])
ASKED_COMPONENTS = ("helm", *(part for part in _PARTS if part not in (*DEFAULT_COMPONENTS, *OPTIONAL_COMPONENTS)))
"""Components that the mirror of the lab contains only if cluster.yaml uses them: their build takes long."""

DRIVER_PACKAGE = "nvidia-driver-stand-in"
PLATFORM_PACKAGES = (
    "kubelet", "kubeadm", "kubectl", "cri-tools", "kubernetes-cni", "containerd.io", *addon_packages(), DRIVER_PACKAGE,
)  # fmt: skip
"""A mirror keeps all versions of these packages: an upgrade needs the current and the next version, and a build for one
platform must not remove those of another."""


_OF_REFERENCE = [(name, str, releases().earlier_defaults.get(name, one.default)) for name, one in components().items()]
_OfAddons: Any = make_dataclass("_OfAddons", _OF_REFERENCE, frozen=True)


@dataclass(frozen=True)
class Versions(_OfAddons):  # type: ignore[misc]
    """Versions of all components. The defaults are those of the reference platform; etcd, CoreDNS and pause are those
    in the output of `kubeadm config images list`."""

    kubernetes: str = "1.31.4"
    containerd: str = "1.7.27"
    etcd: str = "3.5.15"
    etcd_image: str = "3.5.15-0"
    coredns: str = "1.11.3"
    pause: str = "3.10"
    cri_tools: str = "1.31.1"
    cni: str = "1.5.1"
    python: str = "3.13-slim"
    ingress_nginx: str = "1.11.1"
    """The only version that can be built from source, used by the lab. Other mirrors use the version in
    cluster.yaml."""

    @property
    def etcd_reference(self) -> str:
        """The image of etcd with its tag."""
        return etcd_image(self.kubernetes) or f"registry.k8s.io/etcd:{self.etcd_image}"

    def images(self, components: frozenset[str]) -> tuple[str, ...]:
        """The upstream references of all images."""
        k8s = "registry.k8s.io"
        named: list[str] = []
        if "kubernetes" in components:
            parts = ("kube-apiserver", "kube-controller-manager", "kube-scheduler", "kube-proxy")
            named += [f"{k8s}/{part}:v{self.kubernetes}" for part in parts]
            named.append(f"{k8s}/pause:{self.pause}")
        if "etcd" in components:
            named.append(self.etcd_reference)
        if "coredns" in components:
            named.append(f"{k8s}/coredns/coredns:v{self.coredns}")
        if "examples" in components:
            named.append(f"docker.io/library/python:{self.python}")
        for addon in addons():
            for part in filter(components.__contains__, addon.release["images"]):
                named += addon_images(addon.folder.name, self, [part]).values()
        return tuple(dict.fromkeys(named))


@dataclass(frozen=True, slots=True)
class MirrorPlan:
    """The required contents of a mirror."""

    versions: Versions = Versions()
    components: frozenset[str] = frozenset(DEFAULT_COMPONENTS)
    codenames: tuple[str, ...] = CODENAMES

    def __post_init__(self) -> None:
        known = frozenset(DEFAULT_COMPONENTS) | frozenset(OPTIONAL_COMPONENTS) | frozenset(ASKED_COMPONENTS)
        if unknown := self.components - known:
            raise MirrorError(
                f"unknown component: {', '.join(sorted(unknown))}", remedy=f"choose from {', '.join(sorted(known))}"
            )
        if unsupported := set(self.codenames) - DISTRIBUTION_OF.keys():
            raise MirrorError(
                f"unknown release: {', '.join(sorted(unsupported))}", remedy=f"choose from {', '.join(DISTRIBUTION_OF)}"
            )

    @classmethod
    def of(cls, cluster: Cluster) -> MirrorPlan:
        """The plan for the versions and add-ons of a cluster."""
        wanted = {field.name: getattr(cluster.versions, field.name, None) for field in fields(Versions)}
        versions = replace(Versions(), **{name: version for name, version in wanted.items() if version})
        # With what a migration of its object store needs.
        migrating = cluster.with_ml_store(cluster.ml_store, target=cluster.new_ml_store)
        parts = [part for addon in addons() for part in addon.parts(migrating)]
        return cls(versions).with_components("examples", *parts, *("helm" for one in cluster.addons if one.chart))

    @classmethod
    def of_defaults(cls) -> MirrorPlan:
        """The plan for a new platform whose cluster.yaml is not written yet."""
        kubernetes = releases().newest_platform
        versions = replace(Versions(), kubernetes=kubernetes, **tested_with(kubernetes))
        return cls(versions).with_components(*OPTIONAL_COMPONENTS, "policies", "traefik", "victorialogs")

    def with_components(self, *names: str) -> MirrorPlan:
        return MirrorPlan(self.versions, self.components | frozenset(names), self.codenames)

    def for_releases(self, *codenames: str) -> MirrorPlan:
        """This plan for hosts of these releases only. Raises MirrorError for an unknown one."""
        return replace(self, codenames=tuple(dict.fromkeys(codenames)))

    def with_kubernetes(self, version: str) -> MirrorPlan:
        """This plan for another release of Kubernetes, with what follows it. Raises MirrorError for text that is no
        version."""
        if parse_version(version) is None:
            raise MirrorError(f"{version} is not a version of Kubernetes", remedy="Write it as 1.32.13.")
        return replace(self, versions=replace(self.versions, **following(self.versions, version)))

    def with_supported_addons(self) -> MirrorPlan:
        """This plan after `upgrade apply addons`: add-ons that are not pinned have their supported release."""
        kubernetes = self.versions.kubernetes
        changed = {
            name: new
            for name, new in supported_addons(kubernetes).items()
            if not is_pinned(name, getattr(self.versions, name))
        }
        return replace(self, versions=replace(self.versions, **changed))

    def describe(self) -> dict[str, Any]:
        return {
            "versions": asdict(self.versions),
            "components": sorted(self.components),
            "codenames": list(self.codenames),
        }

    def is_within(self, held: Mapping[str, Any]) -> bool:
        """Whether a mirror with these contents includes everything in this plan."""
        return _is_part(self.describe(), held)

    def includes(self, held: Mapping[str, Any]) -> bool:
        """Whether this plan has everything of a mirror with these contents."""
        return _is_part(held, self.describe())

    @property
    def addons(self) -> tuple[Addon, ...]:
        return tuple(addon for addon in addons() if self.components & addon.release["images"].keys())

    @property
    def has_packages(self) -> bool:
        return "kubernetes" in self.components

    @property
    def images(self) -> tuple[str, ...]:
        return self.versions.images(self.components)


def _is_part(part: Mapping[str, Any], whole: Mapping[str, Any]) -> bool:
    return part["versions"] == whole["versions"] and all(
        set(part[key]) <= set(whole[key]) for key in ("components", "codenames")
    )
