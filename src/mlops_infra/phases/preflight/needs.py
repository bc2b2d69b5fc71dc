"""What a change has to download: packages and images, with the hosts that need them."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from fnmatch import fnmatchcase
from typing import Any

from mlops_infra.core import ABSENT, Facts, Package, Phase, Plan, System
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.releases.data import etcd_image, releases
from mlops_infra.phases.addon.manifests import images_in
from mlops_infra.phases.host.distribution import DistributionRepository
from mlops_infra.phases.host.distribution_containerd import distribution_containerd
from mlops_infra.phases.host.node_packages import Globs, containerd_packages, kubernetes_packages
from mlops_infra.phases.host.running_node import JOINED
from mlops_infra.phases.host.runtime import CRI
from mlops_infra.phases.kubeadm.releases import pause_image
from mlops_infra.phases.passes.manifests import manifests_in
from mlops_infra.resources import ApiObjects, AptRepository, Packages, parts_of
from mlops_infra.resources.api_objects import probe_of

__all__ = ["ImageNeed", "Needs", "PackageNeed", "companion_needs", "needs_of_plan", "needs_of_upgrade"]

_CONTROL_PLANE = ("kube-apiserver", "kube-controller-manager", "kube-scheduler")
_REFERENCE = re.compile(r"[a-z0-9][\w./:-]*[:@][\w.:@-]+")
"""With a tag or a digest: a dashboard can have a key `image` too."""


@dataclass(frozen=True, slots=True)
class PackageNeed:
    """Packages, each with a version glob or None, that hosts of one release and architecture install.

    `repositories`: those that mlops-infra gives them. `codename`: of their release.
    """

    hosts: tuple[str, ...]
    packages: Globs
    repositories: tuple[AptRepository, ...]
    codename: str = ""


@dataclass(frozen=True, slots=True)
class ImageNeed:
    """`everywhere`: each of the hosts runs the image; otherwise one of them does."""

    image: str
    hosts: tuple[str, ...]
    everywhere: bool = True


@dataclass(frozen=True, slots=True)
class Needs:
    """For one state of the platform. `masters`: those that get a control plane of its release of Kubernetes, and with
    it the etcd and CoreDNS that kubeadm names."""

    cluster: Cluster = field(repr=False)
    packages: tuple[PackageNeed, ...] = ()
    images: tuple[ImageNeed, ...] = ()
    masters: tuple[str, ...] = ()


def needs_of_plan(
    cluster: Cluster, phases: Collection[Phase], plan: Plan, facts: Mapping[str, Facts], api: Facts
) -> Needs:
    """What `up` downloads for this plan. `facts`: of the hosts that responded."""
    changed = {(step.id, change.resource) for step in plan.steps for change in step.changes}
    wanted: dict[str, Globs] = {}
    manifests: list[Mapping[str, Any]] = []
    for step in (step for phase in phases for step in phase.steps):
        for part in (part for one in step.resources if (step.id, one.id) in changed for part in parts_of(one)):
            if isinstance(part, Packages):
                wanted[step.host] = {**wanted.get(step.host, {}), **part.packages}
            manifests += part.manifests if isinstance(part, ApiObjects) else ()
    planned = {step.id.host for step in plan.steps} & facts.keys()
    new = [host.name for host in cluster.nodes if host.name in planned and facts[host.name].answer(JOINED) is ABSENT]
    images = [*_kubernetes_images(cluster, new), *_new_images(cluster, manifests, api)]
    if new:
        # A new node also runs the DaemonSets that the cluster has already.
        daemons = [m for m in manifests_in(phases) if m["kind"] == "DaemonSet" and api.value(probe_of(m))]
        for need in _new_images(cluster, daemons, Facts()):
            images.append(ImageNeed(need.image, tuple(name for name in need.hosts if name in new)))
    return Needs(cluster, _packages(wanted, phases, facts), tuple(n for n in images if n.hosts), _masters(cluster, new))


def needs_of_upgrade(
    cluster: Cluster, phases: Collection[Phase], facts: Mapping[str, Facts], api: Facts, *, is_release: bool
) -> Needs:
    """What an upgrade to the versions of `cluster` and its `phases` downloads. `is_release`: Kubernetes changes."""
    kubernetes = kubernetes_packages(cluster) if is_release else {}
    wanted: dict[str, Globs] = {}
    for host in cluster.nodes:
        if host.adopted:
            continue
        if distribution_containerd(facts.get(host.name, Facts())):
            wanted[host.name] = kubernetes
        else:
            wanted[host.name] = {**containerd_packages(cluster), **kubernetes}
    nodes = [host.name for host in cluster.nodes if is_release]
    images = (*_kubernetes_images(cluster, nodes), *_new_images(cluster, manifests_in(phases), api))
    return Needs(
        cluster, _packages(wanted, phases, facts), tuple(n for n in images if n.hosts), _masters(cluster, nodes)
    )


def companion_needs(needs: Needs, listed: Iterable[str] = ()) -> tuple[ImageNeed, ...] | None:
    """The images of etcd and CoreDNS; None where their tags are not known. `listed`: the images that kubeadm names."""
    if not needs.masters:
        return ()
    version, found = needs.cluster.versions.kubernetes, [*listed]
    if known := releases().companions.get(version):
        found += [f"registry.k8s.io/etcd:{known.etcd}", f"registry.k8s.io/coredns/coredns:{known.coredns}"]
    etcd, coredns = (next((one for one in found if f"/{name}:" in one), "") for name in ("etcd", "coredns"))
    if not etcd or not coredns:
        return None
    return ImageNeed(etcd_image(version) or etcd, needs.masters), ImageNeed(coredns, needs.masters)


def _masters(cluster: Cluster, names: Iterable[str]) -> tuple[str, ...]:
    return tuple(name for name in names if cluster.role(name) == "master")


def _kubernetes_images(cluster: Cluster, nodes: Collection[str]) -> Iterator[ImageNeed]:
    version = cluster.versions.kubernetes
    for name in _CONTROL_PLANE:
        yield ImageNeed(f"registry.k8s.io/{name}:v{version}", _masters(cluster, nodes))
    yield ImageNeed(f"registry.k8s.io/kube-proxy:v{version}", tuple(nodes))
    settings: Any = cluster.containerd.config.get("plugins", {})
    sandbox = settings[CRI].get("sandbox_image") if isinstance(settings.get(CRI), Mapping) else None
    yield ImageNeed(str(sandbox or pause_image(version)), tuple(nodes))


def _new_images(cluster: Cluster, manifests: Iterable[Mapping[str, Any]], api: Facts) -> Iterator[ImageNeed]:
    """The images of these manifests that their objects in the cluster do not have yet."""
    for manifest in manifests:
        if not (images := [image for image in images_in(manifest) if _REFERENCE.fullmatch(image)]):
            continue
        is_daemon = manifest["kind"] == "DaemonSet"
        tolerated = manifest["spec"]["template"]["spec"].get("tolerations", ()) if is_daemon else ()
        on_masters = any(one.get("key", "control-plane").endswith("control-plane") for one in tolerated)
        hosts = tuple(host.name for host in (cluster.nodes if on_masters else cluster.pod_nodes))
        running = images_in(api.value(probe_of(manifest)) or {})
        yield from (ImageNeed(image, hosts, is_daemon) for image in images if image not in running)


def _packages(
    wanted: Mapping[str, Globs], phases: Iterable[Phase], facts: Mapping[str, Facts]
) -> tuple[PackageNeed, ...]:
    """What is not installed yet. Hosts that would get the same answer share a need."""
    declared: dict[str, list[DistributionRepository]] = {}
    for step in (step for phase in phases for step in phase.steps if step.host in wanted):
        # Without those of adopted nodes, which are wrapped: they keep their own.
        declared.setdefault(step.host, []).extend(r for r in step.resources if isinstance(r, DistributionRepository))
    groups: dict[tuple[Any, ...], list[str]] = {}
    for host, globs in wanted.items():
        known = facts.get(host, Facts())
        lacking = tuple((name, glob) for name, glob in globs.items() if _lacks(known, name, glob))
        if lacking and (system := known.value(System())) is not None:
            repositories = tuple(one.on(system) for one in declared[host])
            groups.setdefault((lacking, repositories, system.codename, system.arch), []).append(host)
    return tuple(PackageNeed(tuple(hosts), dict(key[0]), key[1], key[2]) for key, hosts in groups.items())


def _lacks(facts: Facts, name: str, glob: str | None) -> bool:
    installed = facts.value(Package(name))
    return installed is None or not fnmatchcase(installed.version, glob or "*")
