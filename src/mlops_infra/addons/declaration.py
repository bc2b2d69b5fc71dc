"""The declaration of an add-on: all that generic code has to know about it. `catalogue.py` lists the add-ons."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field
from fnmatch import fnmatchcase
from typing import Any

from mlops_infra.addons.monitoring.dashboard_json import Board
from mlops_infra.core import API, ApiObject, Facts, Phase, Probe, Resource, Shell, StepId
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.base import FileName
from mlops_infra.model.sections.hosts import Host
from mlops_infra.model.sections.secret import SecretSource
from mlops_infra.phases.addon.checks import AddonCheck
from mlops_infra.phases.addon.objects import Manifest
from mlops_infra.phases.addon.shared import addon_phase, addon_resources
from mlops_infra.phases.addon.smoke import SmokeTest
from mlops_infra.phases.context import AptKey, PhaseContext
from mlops_infra.phases.preflight.finding import PreflightFinding
from mlops_infra.render.catalogue import Artifact

__all__ = ["Addon", "AddonData", "OnHost", "PackageSource", "StatusLine"]


@dataclass(frozen=True, slots=True)
class OnHost:
    """What an add-on changes in the platform's own settings of one host.

    `containerd`: merged into its configuration. `modules`: a new kernel is not booted without them.
    `driver`: a regular expression of held packages, which `hosts patch` updates between drain and reboot.
    `probes`: for `Addon.preflight` and `Addon.status`.
    """

    sysctls: Mapping[str, str] = field(default_factory=dict)
    containerd: Mapping[str, Any] = field(default_factory=dict)
    modules: tuple[str, ...] = ()
    driver: str = ""
    probes: frozenset[Probe[Any]] = frozenset()


@dataclass(frozen=True, slots=True)
class PackageSource:
    """A public flat apt repository; `url` may contain `{arch}`. `packages`: their names in `versions`, by package."""

    name: str
    url: str
    key: AptKey
    packages: Mapping[str, str]


@dataclass(frozen=True, slots=True)
class AddonData:
    """What backups and the removal of nodes must know about an add-on's volumes. Claims are patterns `NAMESPACE/NAME`.

    `saved` are in every backup of volumes, `left_out` in none. `copies` can be made again, so they need no flag when
    their node is removed.
    """

    saved: tuple[str, ...] = ()
    left_out: tuple[str, ...] = ()
    copies: tuple[str, ...] = ()

    def is_copy(self, claim: str) -> bool:
        return any(fnmatchcase(claim, pattern) for pattern in self.copies)


@dataclass(frozen=True, slots=True)
class StatusLine:
    """A line of `status`, and its fields in the JSON output."""

    text: str
    fields: Mapping[str, Any]


def _none(*_: object) -> tuple[()]:
    return ()


@dataclass(frozen=True, slots=True, kw_only=True)
class Addon:
    """A part of the platform that runs in pods and can be switched off. Functions are called only while it is on."""

    name: str
    """Of its phase, its inventory, its file of alerts, and its field in the output of `status`."""
    title: str
    objects_title: str = ""
    """Of its objects in plans, if that differs."""
    parts: Callable[[Cluster], tuple[str, ...]]
    """The keys of `images` that cluster.yaml enables; none if the add-on is off."""
    switch: tuple[str, str] | None = None
    """The key of cluster.yaml and its value that switch it off."""
    is_explicitly_off: Callable[[Cluster], bool] = lambda _: True
    """Asked when it is off: whether its data may be deleted without a flag."""

    objects: Callable[[Cluster, PhaseContext], tuple[Manifest, ...]]
    """`up` waits for the Deployments and DaemonSets among them, and deletes those that are no longer returned."""
    before: Callable[[Cluster], tuple[Shell, ...]] = _none
    """Runs before they are applied."""
    resources: Callable[[Cluster, PhaseContext, tuple[Resource, ...]], tuple[Resource, ...]] = lambda _, __, own: own
    """For several stages: gets the resources of `objects`, and returns all. Also called while it is off."""
    refusals: Callable[[Cluster, Facts], Iterable[PreflightFinding]] = _none
    """Judges the objects in the API before they are changed."""
    secrets: Callable[[Cluster], Mapping[str, SecretSource]] = lambda _: {}
    """For `PhaseContext.secrets`, by name."""
    lasting_secrets: tuple[str, ...] = ()
    """Generated ones that stay while it is off, because what it has stored knows them."""
    files: Callable[[Cluster], Mapping[str, FileName]] = lambda _: {}
    """The user's files for `PhaseContext.texts`, by their keys in cluster.yaml."""
    data: Callable[[Cluster], AddonData | None] = lambda _: None
    manifests: tuple[Artifact, ...] = ()
    """Upstream's manifests, for `PhaseContext.manifest`. Their names are those in `versions`."""
    images: Mapping[str, Callable[[Any], tuple[str, ...]]]
    """By the name of a component of mirrors. The functions get an object with the attributes of `versions`."""
    packages: PackageSource | None = None
    is_early: bool = False
    """It is applied before ingress and monitoring."""
    has_volume: bool = False
    removed_after: tuple[str, ...] = ()
    """Phases that must have ended before it is removed."""

    namespace: str
    workloads: Mapping[str, ApiObject]
    """By the names in `versions`: the workload whose first container has that version as its image's tag."""
    other_workloads: Callable[[Cluster], Mapping[str, ApiObject]] = lambda _: {}
    """Those that have another name on this platform."""
    versions: Callable[[Cluster], tuple[str, ...]]
    """The names in `versions` that it uses."""
    runs_on: Callable[[Cluster], tuple[Host, ...]] = lambda cluster: cluster.pod_nodes
    ports: tuple[int, ...] = ()
    """TCP ports of all nodes that its pods connect to. Preflight tests them; the firewall opens them to the cluster."""

    hosts: Callable[[Cluster, PhaseContext], Phase] | None = None
    """Its phase on hosts; also called while it is off. Files that it no longer declares are removed."""
    needs_hosts: bool = False
    """Its objects are applied after that phase."""
    on_host: Callable[[Cluster, Host], OnHost] = lambda *_: OnHost()
    """Also called while it is off."""
    preflight: Callable[[Cluster, Host, Facts], Iterable[PreflightFinding]] = _none

    alerts: str = ""
    """A rule file of Prometheus."""
    boards: Callable[[Cluster], tuple[Board, ...]] = _none
    logs: Mapping[str, str] = field(default_factory=dict)
    """By the name for `logs`: a pattern `namespace_pod*/container`."""
    status: Callable[[Cluster, Host, Facts], Iterable[StatusLine]] = _none
    """The facts are those of `OnHost.probes`, of `status_probes`, and the nodes."""
    status_probes: frozenset[Probe[Any]] = frozenset()
    checks: tuple[AddonCheck, ...] = ()
    smoke: Callable[[Cluster], Iterable[SmokeTest]] = _none
    """Also called while it is off: the site may have another program for the same job."""

    def is_on(self, cluster: Cluster) -> bool:
        return bool(self.parts(cluster))

    def is_installed(self, cluster: Cluster) -> bool:
        """Whether it is on, and a node takes ordinary pods."""
        return self.is_on(cluster) and bool(cluster.pod_nodes)

    def images_of(self, cluster: Cluster) -> tuple[str, ...]:
        return tuple(image for part in self.parts(cluster) for image in self.images[part](cluster.versions))

    def workloads_of(self, cluster: Cluster) -> dict[str, ApiObject]:
        """Those of `workloads` that cluster.yaml enables."""
        names = self.versions(cluster) if self.is_installed(cluster) else ()
        workloads = {**self.workloads, **self.other_workloads(cluster)}
        return {name: workloads[name] for name in names if name in workloads}

    def phase(self, cluster: Cluster, context: PhaseContext) -> Phase:
        """Its step at the API. When it is off, what is installed is deleted."""
        objects = self.objects(cluster, context) if self.is_installed(cluster) else ()
        before = self.before(cluster) if objects else ()
        resources = addon_resources(self.objects_title or self.title, objects, inventory=self.name, before=before)
        resources = self.resources(cluster, context, resources)
        needs = ["storage"] if objects and self.has_volume and cluster.storage.is_ours else []
        after = {StepId(name, API) for name in self.removed_after if not objects}
        if objects and self.hosts and self.needs_hosts:
            after |= {step.id for step in self.hosts(cluster, context).steps}
        return addon_phase(
            cluster, context, name=self.name, title=self.title, resources=resources,
            needs=frozenset(StepId(name, API) for name in needs), after=frozenset(after),
        )  # fmt: skip
