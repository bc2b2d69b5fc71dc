"""What an upgrade has to pass, and what stands in its way."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import datetime

from mlops_infra.app.backup.store import newest
from mlops_infra.app.doctor.diagnose import examine
from mlops_infra.app.downloads.upgrade import download_findings
from mlops_infra.app.nodes.guards import Allowed, Leaving
from mlops_infra.app.nodes.rounds import Concurrency, workers_at_once
from mlops_infra.app.nodes.situation import Situation, situation_probes
from mlops_infra.app.platform import Platform, merged
from mlops_infra.app.site.context import SiteContext
from mlops_infra.app.upgrade.addons import prometheus_findings, unsupported_parts
from mlops_infra.app.upgrade.times import seconds_away
from mlops_infra.core import API, Facts
from mlops_infra.doctor.check import Severity
from mlops_infra.doctor.diagnosis import Diagnosed
from mlops_infra.errors import ExitCode, InfraError, UsageError
from mlops_infra.kube.node import NODES, nodes_in
from mlops_infra.model.releases.data import minor_of, parse_version, releases
from mlops_infra.model.releases.upgrade_path import is_older, upgrade_path
from mlops_infra.model.sections.versions import Versions, following
from mlops_infra.operations.service import Reason
from mlops_infra.phases.adopted import managed_components, not_yet_managed
from mlops_infra.phases.kubeadm.drift import CLUSTER_CONFIGURATION, cluster_version
from mlops_infra.phases.lifecycle.outage import only_node
from mlops_infra.phases.preflight.checks import PreflightFinding, judge
from mlops_infra.phases.preflight.release import judge_releases, release_probe
from mlops_infra.phases.running_versions import running_versions, version_probes

__all__ = ["UpgradePlan", "UpgradeState", "plan_upgrade", "upgrade_state"]

STOPPING = frozenset({"pdb.blocked", "kubelet.localmode", "plan.drift"})
"""Checks of the doctor whose warnings stop an upgrade too: a drain would never end, a kubelet would start no pods, and
the `up` at the end would apply what nobody has confirmed."""


@dataclass(frozen=True, slots=True)
class UpgradeState:
    """`declared`: in cluster.yaml; `configured`: kubeadm's, empty where no API server responded. `nodes`: kubelets.

    `started`: the version to which a node is being upgraded; empty if none is.
    """

    declared: str
    configured: str
    nodes: Mapping[str, str]
    started: str = ""

    @property
    def unfinished(self) -> str:
        """The version of an upgrade that was interrupted; empty if there is none."""
        if self.started or not self.configured:
            return self.started
        behind = [version for version in self.nodes.values() if version and is_older(version, self.configured)]
        return self.configured if behind or is_older(self.declared, self.configured) else ""

    @property
    def oldest(self) -> str:
        """The oldest version of Kubernetes that runs."""
        versions = [version for version in (self.configured, *self.nodes.values()) if version]
        return min(versions, key=lambda version: parse_version(version) or (), default="")


@dataclass(frozen=True, slots=True)
class UpgradePlan:
    """`path`: versions of Kubernetes in order. `parts`: other components with a newer version in cluster.yaml, by their
    names in `versions`: the running version and the new one.

    `obstacles`, `refusals`: findings of doctor and preflight to fix first. `warnings`: what will not stop the upgrade.
    `newest_backup`: when the newest bundle on this workstation was made.

    `bare_pods` would be lost in a drain. `single_pod_workloads` are away while their only pod moves.
    `only_node`: the node whose pods have no other place.
    """

    state: UpgradeState
    path: tuple[str, ...]
    parts: Mapping[str, tuple[str, str]] = field(default_factory=dict)
    obstacles: tuple[Diagnosed, ...] = ()
    bare_pods: tuple[str, ...] = ()
    single_pod_workloads: tuple[str, ...] = ()
    only_node: str = ""
    refusals: tuple[PreflightFinding, ...] = ()
    warnings: tuple[PreflightFinding, ...] = ()
    newest_backup: datetime | None = None
    seconds_away: Mapping[str, float] = field(default_factory=dict)
    """How long a `master` and a `worker` were out of service in an earlier upgrade, if one is known."""
    at_once: Concurrency = Concurrency()
    masters: tuple[str, ...] = ()
    """Those that respond."""

    @property
    def exit_code(self) -> ExitCode:
        return ExitCode.CHANGES if self.path or self.parts else ExitCode.DONE


def upgrade_state(platform: Platform) -> UpgradeState:
    """Observes the platform; changes nothing."""
    return _state(platform.context, platform.observe({API: frozenset({CLUSTER_CONFIGURATION, NODES})}).api)


def plan_upgrade(
    platform: Platform, wanted: str = "", components: Iterable[str] = (), allowed: Allowed = Allowed()
) -> UpgradePlan:
    """What an upgrade has to pass, and what stands in its way. An unfinished one of Kubernetes is finished first.

    `wanted`: the version of Kubernetes; empty for the one in cluster.yaml if that is newer than the cluster's, else for
    the next release. `components`: names in `versions`, or `addons` for all but Kubernetes and containerd; empty for
    all of them. Add-ons that are named here and not pinned in cluster.yaml get their supported release.

    Raises UsageError for a version that cannot be reached or an unknown component, InfraError where no API server
    responds.
    """
    components = tuple(components)
    chosen = _chosen(components)
    if wanted and "kubernetes" not in chosen:
        raise UsageError(
            "--to is for Kubernetes", remedy="Change the other versions in cluster.yaml, then run this without --to."
        )
    queries = {host.name: frozenset({release_probe(platform.cluster, host)}) for host in platform.cluster.nodes}
    seen = examine(platform, more=merged({**queries, API: version_probes()}, situation_probes(platform.cluster)))
    platform, cluster = seen.platform, seen.platform.cluster
    api = seen.observation.api
    state = _state(platform.context, api)
    if not state.configured:
        raise InfraError(
            "No API server responds, so the version of the cluster is unknown",
            cause="The platform is not installed yet, or its control plane is down.",
            remedy="mlops-infra status",
        )
    now = Situation(cluster, seen.observation)
    masters = tuple(master.name for master in now.responding(cluster.hosts.masters))
    if state.unfinished:
        rest = upgrade_path(state.unfinished, wanted) if wanted else ()
        plan = UpgradePlan(
            state,
            (state.unfinished, *rest),
            only_node=only_node(cluster),
            seconds_away=_away(platform),
            at_once=workers_at_once(now),
            masters=masters,
        )
        # Nothing may keep the begun release from being finished; the later ones may not have been checked yet.
        later = _of_releases(platform.context, rest, seen.observation.facts) if rest else ()
        begun = download_findings(platform, seen.observation, (state.unfinished,), {})
        later += download_findings(platform, seen.observation, rest, {})
        return _with_findings(plan, (*later, *(replace(f, severity="warn") for f in begun)))
    path: tuple[str, ...] = ()
    if "kubernetes" in chosen:
        newer = state.declared if is_older(state.configured, state.declared) else ""
        path = upgrade_path(state.configured, wanted or newer)
    parts = _parts(platform.context.declared, api, path[-1] if path else state.configured)
    managed = managed_components(cluster)
    parts = {name: change for name, change in parts.items() if name in managed}
    if components:
        parts |= unsupported_parts(platform.context, running_versions(api), chosen)
    if path:
        chosen |= {"containerd"}  # changes with the kubelet of each node
    found = [f for f in judge(cluster, {**seen.observation.facts, API: api}) if f.severity == "refuse"]
    found += not_yet_managed(cluster) if path else ()
    findings = seen.diagnosis.findings
    backup = newest(cluster, platform.context.site)
    plan = UpgradePlan(
        state,
        path,
        {name: change for name, change in parts.items() if name in chosen},
        tuple(f for f in findings if f.severity <= Severity.ERROR or (path and f.check in STOPPING)),
        newest_backup=backup.created if backup else None,
        seconds_away=_away(platform) if path else {},
        at_once=workers_at_once(now),
        masters=masters,
    )
    if path:
        found += (one for host in cluster.nodes for one in Leaving(now, [host], Reason.UPGRADE, allowed).obstacles())
        count = Counter(pod.workload for pod in now.pods if pod.kind in ("Deployment", "ReplicaSet", "StatefulSet"))
        found += _of_releases(platform.context, path, seen.observation.facts)
        plan = replace(
            plan,
            bare_pods=tuple(pod.full_name for pod in now.pods if not pod.kind),
            single_pod_workloads=tuple(sorted(name for name in count if count[name] == 1)),
            only_node=only_node(cluster),
        )
    found += download_findings(platform, seen.observation, path, {n: new for n, (_, new) in plan.parts.items()})
    found += prometheus_findings(platform.context, plan.parts)
    return _with_findings(plan, found)


def _with_findings(plan: UpgradePlan, found: Sequence[PreflightFinding]) -> UpgradePlan:
    refusals = tuple(dict.fromkeys(f for f in found if f.severity == "refuse"))
    return replace(plan, refusals=refusals, warnings=tuple(f for f in found if f.severity != "refuse"))


def _away(platform: Platform) -> Mapping[str, float]:
    return seconds_away(platform.context.site.runs, [host.name for host in platform.cluster.hosts.masters])


def _of_releases(context: SiteContext, path: Iterable[str], facts: Mapping[str, Facts]) -> tuple[PreflightFinding, ...]:
    """What the releases on the path refuse, and as warnings what later ones will."""
    *_, target = path
    known = releases().kubernetes
    later = [known[name].last for name in [*known][[*known].index(minor_of(target)) + 1 :]]
    passed, after = ([context.with_version("kubernetes", v).cluster for v in some] for some in (path, later))
    return judge_releases(passed, after, facts)


def _chosen(components: Iterable[str]) -> frozenset[str]:
    """The names in `versions`. Raises UsageError for an unknown one."""
    known = frozenset(Versions.model_fields)
    groups = {name: frozenset({name}) for name in known} | {"addons": known - {"kubernetes", "containerd"}}
    chosen: frozenset[str] = frozenset()
    for component in components:
        if (name := component.replace("-", "_")) not in groups:
            names = ", ".join(sorted(groups)).replace("_", "-")
            raise UsageError(f"There is no component {component}", remedy=f"Choose one of: {names}.")
        chosen |= groups[name]
    return chosen or known


def _parts(declared: Versions, api: Facts, kubernetes: str) -> dict[str, tuple[str, str]]:
    """As in `UpgradePlan`. `kubernetes`: the version that the cluster has then, which others follow."""
    wanted = declared.model_copy(update=following(declared, kubernetes))
    changes = {name: (version, getattr(wanted, name)) for name, version in running_versions(api).items()}
    return {name: change for name, change in changes.items() if name != "kubernetes" and is_older(*change)}


def _state(context: SiteContext, api: Facts) -> UpgradeState:
    nodes = nodes_in(api)
    kubelets = {host.name: nodes[host.name].kubelet if host.name in nodes else "" for host in context.cluster.nodes}
    started = max((node.upgrade for node in nodes.values()), default="")
    return UpgradeState(context.declared.kubernetes, cluster_version(api), kubelets, started)
