"""What only its own command may change: `up` keeps running versions and stores, unfinished upgrades and maintenance."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import replace

from mlops_infra.app.guards.capability import GuardsPlans
from mlops_infra.app.site.context import SiteContext
from mlops_infra.app.site.record import record_of
from mlops_infra.core import Facts
from mlops_infra.engine.observation import Observation
from mlops_infra.kube.probes import NODES, nodes_in
from mlops_infra.migrations import single_master_taint
from mlops_infra.migrations.padded_numbers import with_running_numbers
from mlops_infra.model.omitted import is_omitted
from mlops_infra.model.releases.addons import components
from mlops_infra.model.releases.data import minor_of, parse_version
from mlops_infra.model.releases.upgrade_path import is_older
from mlops_infra.phases.addon.capabilities import KeepsData
from mlops_infra.phases.addon.registry import having
from mlops_infra.phases.adopted import managed_components
from mlops_infra.phases.host.running_node import JOINED
from mlops_infra.phases.kubeadm.drift import cluster_version
from mlops_infra.phases.lifecycle.outage import maintained
from mlops_infra.phases.preflight.finding import PreflightFinding
from mlops_infra.phases.running_versions import (
    installed_containerd,
    pending_upgrade,
    running_versions,
    withdrawn_containerd,
)

__all__ = ["as_running"]


def as_running(
    context: SiteContext, seen: Observation, upgrade: Collection[str] = (), runtimes: Mapping[str, Facts] | None = None
) -> tuple[SiteContext, tuple[PreflightFinding, ...], tuple[str, ...]]:
    """The platform to plan for, a finding for each version that it keeps, and a note for each node in maintenance.

    `upgrade`: the components that get the version of cluster.yaml.
    `runtimes`: the packages of containerd on nodes that `seen` leaves out.
    """
    found = []
    record = record_of(context.cluster, seen.facts)
    cluster = with_running_numbers(context.cluster, context.document, seen)
    if single_master_taint.check(cluster, seen.api, record.config, context.loaded.path):
        cluster = single_master_taint.apply(cluster)
        found.append(single_master_taint.WARNING)
    for keeper in having(KeepsData, cluster):
        # Hosts that have no cluster have no stores.
        cluster = keeper.as_running(cluster, seen.api, is_new=not record.members and not record.silent)
    context = replace(context, cluster=cluster)
    for addon in having(GuardsPlans):
        cluster, findings = addon.decide_defaults(context.cluster, seen.api)
        context = replace(context, cluster=cluster)
        found += findings
    managed = managed_components(context.cluster)
    upgraded = {*upgrade, *(name for name, one in components().items() if one.is_upgraded_by_up)}
    # Kubernetes is the first: others follow it.
    for name, version in _versions(seen, runtimes or {}).items():
        wanted = getattr(context.cluster.versions, name)
        if name in managed and name not in upgraded and is_older(version, wanted):
            found.append(pending_upgrade(name, wanted, version))
            context = context.with_version(name, version)
        elif name in managed and is_older(wanted, version) and _stays_newer(context, name, version):
            context = context.with_version(name, version)
    if (held := _not_upgraded(context, seen.api)) is not None:
        configured = cluster_version(seen.api)
        context = replace(context.with_version("kubernetes", configured), held=held)
        left = f": {', '.join(sorted(held))} keep their kubelet and control plane until it ends" if held else ""
        found.append(PreflightFinding("", "warn", f"an upgrade is unfinished{left}", "", "mlops-infra upgrade apply"))
    kept = context.with_installed_containerd(installed_containerd(seen.facts.values()))
    if kept is not context:
        found.append(withdrawn_containerd(kept.cluster.versions.containerd))
    away = maintained(context.cluster, seen.facts, seen.api)
    notes = (
        f"{name} is in maintenance{f' since {since}' if since else ''} and stays out of service. "
        f"To use it again: mlops-infra hosts maintenance off {name}"
        for name, since in away.items()
    )
    return replace(kept, maintenance=frozenset(away)), tuple(found), tuple(notes)


def _stays_newer(context: SiteContext, name: str, version: str) -> bool:
    """Whether an add-on keeps a version that is newer than the expected one, because cluster.yaml names no other."""
    is_named = not is_omitted(context.document, f"versions.{name}")
    return name in components() and (not is_named or version == getattr(context.declared, name))


def _versions(seen: Observation, runtimes: Mapping[str, Facts]) -> dict[str, str]:
    """Returns the running versions. While the API cannot list the nodes, their packages show that of containerd."""
    versions = running_versions(seen.api, {**runtimes, **seen.facts})
    if seen.api.value(NODES) is None:
        # A host that has yet to join may have Docker's containerd.
        installed = installed_containerd(facts for facts in seen.facts.values() if facts.value(JOINED))
        if installed:
            versions["containerd"] = max(installed, key=lambda version: parse_version(version) or ())
    return versions


def _not_upgraded(context: SiteContext, api: Facts) -> frozenset[str] | None:
    """The nodes that an unfinished upgrade still has to pass; None if there is no such upgrade.

    `up` has to work meanwhile, or no lost host could be replaced. New nodes join with the version that kubeadm has.
    """
    cluster, configured, listed = context.cluster, cluster_version(api), nodes_in(api)
    nodes = [listed[host.name] for host in cluster.nodes if host.name in listed and not host.adopted]
    if not configured or not nodes:
        return None
    others = [node for node in nodes if node.upgrade or node.kubelet not in ("", configured)]
    is_unwritten = is_older(cluster.versions.kubernetes, configured)
    # A worker or a patch release that is behind is only drift.
    behind = (n for n in others if n.group == "masters" and is_older(minor_of(n.kubelet), minor_of(configured)))
    joins = any(master.name not in listed for master in cluster.hosts.masters)
    if any(node.upgrade for node in others) or any(behind) or (is_unwritten and (others or joins)):
        return frozenset(node.name for node in others)
    return None
