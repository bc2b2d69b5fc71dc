"""How a node leaves the cluster: what has to be done, what would be lost, and what forbids it."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from mlops_infra.app.change import Person, apply_proposal, change
from mlops_infra.app.no_api import no_api
from mlops_infra.app.nodes.pods import bare_pods
from mlops_infra.app.platform import Platform, Proposal, open_platform
from mlops_infra.app.storage import CLAIMS, CLASSES, VOLUMES, state_of
from mlops_infra.app.up import Converge, Converged
from mlops_infra.core import API, ApiList, Plan
from mlops_infra.engine.observation import Observation
from mlops_infra.engine.result import RunResult
from mlops_infra.errors import ExitCode, InfraError
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.hosts import Host
from mlops_infra.operations.removal import MEMBERS, NodeRemoval, members_of, peer_url
from mlops_infra.phases.programs import removal_phases
from mlops_infra.phases.ready import NODES

__all__ = ["Allowed", "Departed", "Departure", "concerns", "depart", "is_ready", "look", "nodes_of", "plan_departure"]


@dataclass(frozen=True, slots=True)
class Allowed:
    """Losses that the person has named on the command line."""

    volumes: bool = False
    pods: bool = False


@dataclass(frozen=True, slots=True)
class Departure:
    """`proposal`: the steps that take the node out of the cluster; None where that is done, and `plan` has the rest.

    `reasons`: why it is refused.
    """

    name: str
    plan: Plan
    proposal: Proposal | None = None
    reasons: tuple[str, ...] = ()

    def refuse(self) -> None:
        """Raises InfraError while something forbids it."""
        if self.reasons:
            raise InfraError(
                f"Nothing was changed: something would be lost with {self.name}",
                details="\n".join(self.reasons),
                remedy="Move it to another node first, or allow the loss with the option named there.",
            )


@dataclass(frozen=True, slots=True)
class Departed:
    """`removal`: None where nothing was left to remove. `converged`: how the platform followed; None if `removal`
    failed."""

    departure: Departure
    removal: RunResult | None
    converged: Converged | None

    @property
    def exit_code(self) -> ExitCode:
        if self.converged is not None:
            return self.converged.exit_code
        return self.removal.exit_code if self.removal else ExitCode.DONE


def look(platform: Platform, name: str) -> tuple[Observation, Plan]:
    """What runs on this node, etcd's members, and what `up` would change now. Raises InfraError without an API."""
    api = frozenset({NODES, _pods_of(name), CLASSES, CLAIMS, VOLUMES})
    masters = {host.name: frozenset({MEMBERS}) for host in platform.cluster.hosts.masters}
    survey = platform.survey({API: api, **masters})
    if survey.observation.api.value(NODES) is None:
        raise no_api(f"what runs on {name}", survey.observation)
    return survey.observation, survey.plan


def nodes_of(seen: Observation) -> Mapping[str, Mapping[str, Any]]:
    """The Node objects by name."""
    return {node["metadata"]["name"]: node for node in seen.api.value(NODES) or ()}


def is_ready(node: Mapping[str, Any] | None) -> bool:
    """Whether its kubelet reports. Kubernetes notices after 40 to 50 s that it does not."""
    conditions = (node or {}).get("status", {}).get("conditions", ())
    return any(one["type"] == "Ready" and one["status"] == "True" for one in conditions)


def concerns(plan: Plan, name: str) -> bool:
    """Whether the plan changes this host, or what others have of it."""
    return any(step.id.host == name or any(name in change.diff for change in step.changes) for step in plan.steps)


def plan_departure(
    platform: Platform, host: Host, seen: Observation, pending: Plan, allowed: Allowed, *, resets: bool
) -> Departure:
    """`pending`: what `up` would change now, and changes afterwards. `resets`: the host responds, and is cleared.

    Raises InfraError if etcd would lose its majority, or the cluster its only master.
    """
    cluster = platform.cluster
    by = _remover(cluster, host, seen)
    phases = removal_phases(
        cluster,
        host,
        by,
        balancers=[lb for lb in cluster.hosts.lb if lb.name in seen.facts],
        runs=resets and is_ready(nodes_of(seen).get(host.name)),
        resets=resets,
        deletes_bare_pods=allowed.pods,
    )
    if not resets:
        # The engine connects to all masters of the platform, and would wait for this one.
        platform.context = replace(platform.context, cluster=_without(cluster, host))
    proposal = platform.plan_only(phases, ())
    others = dict.fromkeys(step.id.host for step in pending.steps if step.id.host != host.name)
    where = ", ".join("the Kubernetes API" if name == API else name for name in others)
    notes = (f"`mlops-infra plan` shows other changes that are applied too: {where}",) if others else ()
    return Departure(
        host.name, replace(proposal.plan, notes=notes), proposal, tuple(_losses(cluster, host, seen, allowed))
    )


def depart(
    platform: Platform, person: Person, planned: Departure, edit: Callable[[Path], None] | None, edited: str
) -> Departed:
    """Takes the node out of the cluster, edits cluster.yaml, and lets the platform follow. `edited`: what changed."""
    removal = None
    if planned.proposal is not None and not planned.proposal.plan.is_empty:
        removal = apply_proposal(platform, person, planned.proposal, exactly=False)
        person.show(removal)
        if removal.exit_code is not ExitCode.DONE:
            return Departed(planned, removal, None)
    if edit is not None:
        edit(platform.request.config)
        person.note(f"{platform.request.config}: {edited}")
    with open_platform(platform.request, person.ask_secret) as following:
        return Departed(planned, removal, change(following, person, Converge(question="")))


def _pods_of(name: str) -> ApiList:
    return ApiList("pods", api_version="v1", fields=f"spec.nodeName={name}")


def _without(cluster: Cluster, host: Host) -> Cluster:
    masters, workers = (
        tuple(h for h in group if h != host) for group in (cluster.hosts.masters, cluster.hosts.workers)
    )
    return cluster.with_hosts(masters=masters, workers=workers)


def _remover(cluster: Cluster, host: Host, seen: Observation) -> Host:
    """The master that removes the node. Raises InfraError where none can."""
    if host not in cluster.hosts.masters:
        return cluster.host_named(seen.api_host or cluster.hosts.masters[0].name)
    others = [master for master in cluster.hosts.masters if master != host]
    if not others:
        raise InfraError(
            f"{host.name} is the only master: the cluster would be lost with it",
            remedy="To rebuild it from a backup: mlops-infra backup restore",
        )
    lists = {master.name: found for master in others if (found := members_of(seen.of(master.name))) is not None}
    own = NodeRemoval(host.name, "", peer_url(host.node_address))
    left = [m for m in next(iter(lists.values()), ()) if not own.is_own(m) and not m.is_learner]
    if not lists or len(lists) < len(left) // 2 + 1:
        raise InfraError(
            f"etcd would have no majority without {host.name}",
            details=f"other members that respond: {', '.join(lists) or 'none'}; members left: {len(left) or 'unknown'}",
            cause="Other masters are down, or their etcd members are.",
            remedy="Repair these first: mlops-infra doctor --only etcd",
        )
    return next((master for master in others if master.name == seen.api_host and master.name in lists), None) or next(
        master for master in others if master.name in lists
    )


def _losses(cluster: Cluster, host: Host, seen: Observation, allowed: Allowed) -> list[str]:
    """What would be lost and was not named, each with the option that allows it."""
    found = []
    if not allowed.volumes:
        claims = [f"{c.namespace}/{c.name}" for c in state_of(seen.api).claims if c.node == host.name]
        if claims:
            found.append(f"volumes on its disk would be lost: {', '.join(claims)} (--allow-volume-loss)")
    if not allowed.pods:
        bare = bare_pods(seen.api.value(_pods_of(host.name)) or ())
        if bare:
            found.append(f"no controller would start these pods again: {', '.join(bare)} (--allow-pod-loss)")
        if cluster.pod_nodes == (host,):
            found.append("it is the last node for ordinary pods: none of them could run (--allow-pod-loss)")
    return found
