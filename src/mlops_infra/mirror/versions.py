"""The versions in a mirror, and the image versions of each Kubernetes release."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import asdict, dataclass, fields, replace
from typing import Any

from mlops_infra.addons.catalogue import ADDONS, PACKAGES
from mlops_infra.addons.declaration import Addon
from mlops_infra.mirror.debian import CODENAMES
from mlops_infra.mirror.progress import MirrorError
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.releases.addons import supported_addons
from mlops_infra.model.releases.data import etcd_image, flannel_parts, parse_version
from mlops_infra.model.sections.versions import following, tested_with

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
ASKED_COMPONENTS: tuple[str, ...] = (
    "traefik",
    "helm",
    *(part for addon in ADDONS for part in addon.images if part not in OPTIONAL_COMPONENTS),
)
"""Components that the mirror of the lab contains only if cluster.yaml uses them: their build takes long."""

DRIVER_PACKAGE = "nvidia-driver-stand-in"
PLATFORM_PACKAGES = (
    "kubelet", "kubeadm", "kubectl", "cri-tools", "kubernetes-cni", "containerd.io", *PACKAGES, DRIVER_PACKAGE,
)  # fmt: skip
"""A mirror keeps all versions of these packages: an upgrade needs the current and the next version, and a build for one
platform must not remove those of another."""


@dataclass(frozen=True, slots=True)
class Versions:
    """Versions of all components. The defaults are the same as in cluster.yaml; etcd, CoreDNS and pause are those in
    the output of `kubeadm config images list`."""

    kubernetes: str = "1.31.4"
    containerd: str = "1.7.27"
    etcd: str = "3.5.15"
    etcd_image: str = "3.5.15-0"
    coredns: str = "1.11.3"
    pause: str = "3.10"
    cri_tools: str = "1.31.1"
    cni: str = "1.5.1"
    flannel: str = "0.26.7"
    metallb: str = "0.14.8"
    python: str = "3.13-slim"
    ingress_nginx: str = "1.11.1"
    """The only version that can be built from source, used by the lab. Other mirrors use the version in
    cluster.yaml."""
    traefik: str = "3.7.13"
    local_path: str = "0.0.30"
    busybox: str = "1.36.1"
    metrics_server: str = "0.7.2"
    kube_state_metrics: str = "2.13.0"
    prometheus: str = "2.53.3"
    """The version in Debian 13, like the next two."""
    alertmanager: str = "0.28.1"
    node_exporter: str = "1.9.0"
    grafana: str = "11.2.0"
    victorialogs: str = "1.52.0"
    opensearch: str = "3.9.0"
    elasticsearch: str = "8.19.14"
    fluentd: str = "1.18"
    nvidia_device_plugin: str = "0.20.2"
    nvidia_toolkit: str = "1.20.2"
    mlflow: str = "3.18.0"
    cloudnative_pg: str = "1.30.2"
    postgresql: str = "17.12"
    garage: str = "2.5.0"
    seaweedfs: str = "4.18"
    distribution: str = "3.1.2"
    kueue: str = "0.17.8"

    @property
    def flannel_cni(self) -> str:
        """The version of the image with Flannel's CNI plugin."""
        return flannel_parts(self.flannel).cni_plugin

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
        if "flannel" in components:
            named.append(f"ghcr.io/flannel-io/flannel:v{self.flannel}")
            named.append(f"ghcr.io/flannel-io/flannel-cni-plugin:v{self.flannel_cni}")
        if "metallb" in components:
            named += [f"quay.io/metallb/{part}:v{self.metallb}" for part in ("controller", "speaker")]
        if "ingress" in components:
            named.append(f"{k8s}/ingress-nginx/controller:v{self.ingress_nginx}")
        if "traefik" in components:
            named.append(f"docker.io/library/traefik:v{self.traefik}")
        if "examples" in components:
            named.append(f"docker.io/library/python:{self.python}")
        return tuple(dict.fromkeys((*named, *self._addon_images(components))))

    def _addon_images(self, components: frozenset[str]) -> tuple[str, ...]:
        named: list[str] = []
        if "monitoring" in components:
            named.append(f"registry.k8s.io/kube-state-metrics/kube-state-metrics:v{self.kube_state_metrics}")
            named.append(f"quay.io/prometheus/prometheus:v{self.prometheus}")
            named.append(f"quay.io/prometheus/alertmanager:v{self.alertmanager}")
            named.append(f"quay.io/prometheus/node-exporter:v{self.node_exporter}")
            named.append(f"docker.io/grafana/grafana:{self.grafana}")
        named += (
            i for one in ADDONS for part, images in one.images.items() if part in components for i in images(self)
        )
        return tuple(named)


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

    @classmethod
    def of(cls, cluster: Cluster) -> MirrorPlan:
        """The plan for the versions and add-ons of a cluster."""
        wanted = {field.name: getattr(cluster.versions, field.name, None) for field in fields(Versions)}
        versions = replace(Versions(), **{name: version for name, version in wanted.items() if version})
        # With what a migration of its object store needs.
        migrating = cluster.with_ml_store(cluster.ml_store, target=cluster.new_ml_store)
        addons = {
            "monitoring": cluster.monitoring.enabled,
            **{part: True for addon in ADDONS for part in addon.parts(migrating)},
            "helm": any(addon.chart for addon in cluster.addons),
            "traefik": cluster.ingress.controller == "traefik",
        }
        return cls(versions).with_components("examples", *(name for name, is_on in addons.items() if is_on))

    def with_components(self, *names: str) -> MirrorPlan:
        return MirrorPlan(self.versions, self.components | frozenset(names), self.codenames)

    def with_kubernetes(self, version: str) -> MirrorPlan:
        """This plan for another release of Kubernetes, with what follows it. Raises MirrorError for text that is no
        version."""
        if parse_version(version) is None:
            raise MirrorError(f"{version} is not a version of Kubernetes", remedy="Write it as 1.32.13.")
        return replace(self, versions=replace(self.versions, **following(self.versions, version)))

    def with_supported_addons(self) -> MirrorPlan:
        """This plan after `upgrade apply addons`: add-ons that are not pinned have their supported release."""
        supported, defaults = supported_addons(self.versions.kubernetes), tested_with(self.versions.kubernetes)
        changed = {name: new for name, new in supported.items() if getattr(self.versions, name) == defaults[name]}
        return replace(self, versions=replace(self.versions, **changed))

    def describe(self) -> dict[str, Any]:
        return {
            "versions": asdict(self.versions),
            "components": sorted(self.components),
            "codenames": list(self.codenames),
        }

    def is_within(self, held: Mapping[str, Any]) -> bool:
        """Whether a mirror with these contents includes everything in this plan."""
        mine = self.describe()
        return held["versions"] == mine["versions"] and all(
            set(mine[part]) <= set(held[part]) for part in ("components", "codenames")
        )

    @property
    def addons(self) -> tuple[Addon, ...]:
        return tuple(addon for addon in ADDONS if self.components & addon.images.keys())

    @property
    def has_packages(self) -> bool:
        return "kubernetes" in self.components

    @property
    def images(self) -> tuple[str, ...]:
        return self.versions.images(self.components)
