"""`hosts maintenance`: a node leaves service so that a person can work on its machine, and returns."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, replace
from typing import Any

from mlops_infra.app.change import Person, apply_proposal
from mlops_infra.app.no_api import no_api
from mlops_infra.app.nodes.departure import is_ready, nodes_of
from mlops_infra.app.nodes.pods import bare_pods
from mlops_infra.app.platform import Platform, Proposal
from mlops_infra.app.preflight_report import refuse_problems
from mlops_infra.app.site.phase_inputs import phase_context
from mlops_infra.core import API, Probe
from mlops_infra.doctor.evidence.objects import is_selected, name_of, workload_of
from mlops_infra.doctor.probes import OBJECTS
from mlops_infra.engine.observation import Observation
from mlops_infra.engine.quorum import check_quorum
from mlops_infra.engine.result import RunResult
from mlops_infra.errors import ExitCode, InfraError, UsageError
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.hosts import Host
from mlops_infra.operations.removal import MEMBERS, members_of
from mlops_infra.phases.lifecycle.maintenance import maintained
from mlops_infra.phases.lifecycle.serving import moved
from mlops_infra.phases.programs import leave_phases, return_phases
from mlops_infra.phases.ready import NODES

__all__ = [
    "EndMaintenance",
    "Maintained",
    "MaintenancePlan",
    "StartMaintenance",
    "drain_obstacles",
    "look_at_nodes",
    "lost_majority",
    "other_master",
    "other_places",
]


@dataclass(frozen=True, slots=True)
class MaintenancePlan:
    """`by`: the master that drains the node or gives it back. `since`: when its maintenance began, in UTC; empty if it
    is in service. `reasons`: why it is refused."""

    name: str
    proposal: Proposal
    by: Host
    since: str
    reasons: tuple[str, ...] = ()

    def refuse(self) -> None:
        """Raises InfraError while something forbids it."""
        refuse_problems(self.proposal.plan.problems)
        if self.reasons:
            raise InfraError(
                f"Nothing was changed: {self.name} is needed",
                details="\n".join(self.reasons),
                remedy="Fix what is listed, or allow the loss with the option named there.",
            )


@dataclass(frozen=True, slots=True)
class Maintained:
    """`is_out`: whether the node is in maintenance now. `since`: since when, if it was before. `returned`: it was given
    back because its pods could not move."""

    name: str
    run: RunResult
    since: str = ""
    is_out: bool = False
    returned: RunResult | None = None

    @property
    def exit_code(self) -> ExitCode:
        return self.run.exit_code


@dataclass(frozen=True, slots=True)
class StartMaintenance:
    """`allows_pod_loss`: pods without a controller are deleted, and so are those that no other node can run."""

    name: str
    allows_pod_loss: bool = False

    @property
    def question(self) -> str:
        return f"Take {self.name} out of service?"

    def plan(self, platform: Platform) -> MaintenancePlan:
        """Raises UsageError for a host that is no node, InfraError without an API or another master."""
        cluster, host = platform.cluster, _node_named(platform.cluster, self.name)
        seen = look_at_nodes(platform, f"what runs on {self.name}", OBJECTS)
        away = maintained(cluster, seen.facts, seen.api)
        if self.name not in nodes_of(seen):
            raise InfraError("it is not a node of the cluster yet", host=self.name, remedy="mlops-infra up")
        by = other_master(cluster, host, seen)
        places = other_places(cluster, host, seen)
        platform.context = replace(platform.context, maintenance=frozenset({*away, self.name}))
        context = phase_context(platform.context)
        phases = leave_phases(cluster, context, host, by, is_only=not places, deletes_bare_pods=self.allows_pod_loss)
        proposal = platform.plan_only(phases, ())
        reasons = [lost_majority(cluster, host, seen)] if host in cluster.hosts.masters else []
        if not proposal.plan.is_empty and self.name not in away:
            reasons += drain_obstacles(cluster, host, seen, allows_pod_loss=self.allows_pod_loss)
        return MaintenancePlan(self.name, proposal, by, away.get(self.name, ""), tuple(filter(None, reasons)))

    def is_needed(self, planned: MaintenancePlan) -> bool:
        return not planned.proposal.plan.is_empty or bool(planned.proposal.plan.problems)

    def refuse(self, planned: MaintenancePlan) -> None:
        planned.refuse()

    def apply(self, platform: Platform, person: Person, planned: MaintenancePlan) -> Maintained:
        run = apply_proposal(platform, person, planned.proposal, exactly=not person.agreed_before)
        if run.exit_code in (ExitCode.DONE, ExitCode.INTERRUPTED):
            return Maintained(self.name, run, planned.since, is_out=run.exit_code is ExitCode.DONE)
        person.note(f"{self.name} could not be drained: it returns to service")
        back = _return(platform, self.name, planned.by)
        return Maintained(self.name, run, returned=apply_proposal(platform, person, back, exactly=False))


@dataclass(frozen=True, slots=True)
class EndMaintenance:
    name: str

    @property
    def question(self) -> str:
        return f"Use {self.name} again?"

    def plan(self, platform: Platform) -> MaintenancePlan:
        """Raises UsageError for a host that is no node, InfraError if it does not respond."""
        host = _node_named(platform.cluster, self.name)
        seen = look_at_nodes(platform, f"the state of {self.name}", host=self.name)
        away = maintained(platform.cluster, seen.facts, seen.api)
        refuse_problems((p for p in seen.problems if p.host == self.name), "it stays in maintenance")
        platform.context = replace(platform.context, maintenance=frozenset(away))
        by = other_master(platform.cluster, host, seen)
        return MaintenancePlan(self.name, _return(platform, self.name, by), by, away.get(self.name, ""))

    def is_needed(self, planned: MaintenancePlan) -> bool:
        return not planned.proposal.plan.is_empty or bool(planned.proposal.plan.problems)

    def refuse(self, planned: MaintenancePlan) -> None:
        planned.refuse()

    def apply(self, platform: Platform, person: Person, planned: MaintenancePlan) -> Maintained:
        run = apply_proposal(platform, person, planned.proposal, exactly=not person.agreed_before)
        return Maintained(self.name, run, planned.since, is_out=run.exit_code is not ExitCode.DONE)


def look_at_nodes(platform: Platform, what: str, *more: Probe[Any], host: str = "") -> Observation:
    """The nodes and etcd's members. `more`: other queries for the API. `host`: is it reachable?

    Raises InfraError without an API: `what` is unknown then.
    """
    masters = {master.name: frozenset({MEMBERS}) for master in platform.cluster.hosts.masters}
    with platform.engine_over(dict.fromkeys((*masters, *([host] if host else [])))) as engine:
        seen = engine.observe({API: frozenset({NODES, *more}), **masters})
    if seen.api.value(NODES) is None:
        raise no_api(what, seen)
    return seen


def other_master(cluster: Cluster, host: Host, seen: Observation) -> Host:
    """A master that responds and works on while this host is away. Raises InfraError where there is none."""
    away = maintained(cluster, seen.facts, seen.api)
    others = [m for m in cluster.hosts.masters if m != host and m.name not in away and members_of(seen.of(m.name))]
    if not others:
        raise InfraError(
            f"Nothing was changed: no other master works while {host.name} is off",
            details=f"in maintenance: {', '.join(away)}" if away else "",
            cause="It is the only master, or the others do not respond." if host in cluster.hosts.masters else "",
            remedy="mlops-infra doctor --only etcd,api",
        )
    return next((m for m in others if m.name == seen.api_host), others[0])


def lost_majority(cluster: Cluster, host: Host, seen: Observation) -> str:
    """Why etcd would have no majority while this master is off; empty if it has one.

    Other masters in maintenance count as down: someone may switch them off at any moment.
    """
    away = maintained(cluster, seen.facts, seen.api)
    lists = {m.name: found for m in cluster.hosts.masters if (found := members_of(seen.of(m.name))) is not None}
    members = frozenset(m.name for m in next(iter(lists.values()), ()) if not m.is_learner)
    healthy = frozenset(lists) - away.keys()
    if check_quorum(members, healthy, host.name):
        return ""
    down = sorted(members - healthy - {host.name})
    others = f"{', '.join(down)} {'is' if len(down) == 1 else 'are'} down or in maintenance" if down else ""
    return f"etcd has {len(members)} members, and no majority while {host.name} is off" + f": {others}" * bool(others)


def other_places(cluster: Cluster, host: Host, seen: Observation) -> tuple[str, ...]:
    """The other nodes that take ordinary pods now."""
    nodes = nodes_of(seen)
    candidates = [place.name for place in cluster.pod_nodes or cluster.hosts.masters if place != host]
    return tuple(
        name for name in candidates if is_ready(nodes.get(name)) and not nodes[name]["spec"].get("unschedulable")
    )


def drain_obstacles(cluster: Cluster, host: Host, seen: Observation, *, allows_pod_loss: bool) -> Iterator[str]:
    """What keeps pods from leaving this node, with the workload that they belong to."""
    objects = seen.api.value(OBJECTS) or ()
    pods = [o for o in objects if o.get("kind") == "Pod" and o.get("spec", {}).get("nodeName") == host.name]
    takes_pods = host in (cluster.pod_nodes or cluster.hosts.masters)
    if takes_pods and not other_places(cluster, host, seen):
        if not allows_pod_loss:
            yield "no other node takes ordinary pods now: none of them could run (--allow-pod-loss)"
        return
    bare = () if allows_pod_loss else bare_pods(pods)
    if bare:
        yield f"no controller would start these pods again: {', '.join(bare)} (--allow-pod-loss)"
    # A drain starts new pods of these first.
    ours = {tuple(one.split()[:2]) for one in moved(cluster)}
    for budget in (o for o in objects if o.get("kind") == "PodDisruptionBudget"):
        status, space = budget.get("status", {}), budget["metadata"]["namespace"]
        if int(status.get("disruptionsAllowed", 0)) or not int(status.get("expectedPods", 0)):
            continue
        owners = dict.fromkeys(workload_of(pod) for pod in pods if is_selected(pod, budget))
        names = [o for o in owners if o and (space, o.split()[-1]) not in ours]
        if names:
            healthy = f"{status.get('currentHealthy', 0)} of {status['expectedPods']} pods are healthy"
            yield (
                f"the disruption budget {name_of(budget)} allows no eviction of {', '.join(names)} in {space} now: "
                f"{healthy}, {status.get('desiredHealthy', '?')} must be"
            )


def _return(platform: Platform, name: str, by: Host) -> Proposal:
    """The way back into service."""
    cluster = platform.cluster
    platform.context = replace(platform.context, maintenance=platform.context.maintenance - {name})
    phases = return_phases(cluster, phase_context(platform.context), cluster.host_named(name), by)
    return platform.plan_only(phases, ())


def _node_named(cluster: Cluster, name: str) -> Host:
    """Raises UsageError for an unknown host or a load balancer."""
    if name in {host.name for host in cluster.hosts.lb}:
        has_second = cluster.lb.vip is not None
        raise UsageError(
            f"{name} is a load balancer, which has no maintenance mode",
            cause="The other one takes the address `lb.vip` over as soon as this one is off."
            if has_second
            else "It is the only way to the API and the ingress: both are down while it is off.",
            remedy=f"mlops-infra hosts exec --limit {name} -- systemctl stop keepalived   # moves the address now"
            if has_second
            else "Add a second host to `hosts.lb` and an address to `lb.vip` first: mlops-infra up",
        )
    names = [host.name for host in cluster.nodes]
    if name not in names:
        raise UsageError(f"There is no host {name}", remedy=f"The nodes are {', '.join(names)}.")
    return cluster.host_named(name)
