"""The drains of `up`: a node gets new policies of the kubelet's managers while it is out of service.

They come before the rest of the plan, one node after the other.
"""

from __future__ import annotations

from dataclasses import dataclass, replace

from mlops_infra.app.change import Person
from mlops_infra.app.outage.guards import obstacles
from mlops_infra.app.outage.leaving import Allowed, Leaving, interrupted_endpoints
from mlops_infra.app.outage.rollout import Rollout
from mlops_infra.app.outage.situation import look
from mlops_infra.app.platform import Platform, Proposal
from mlops_infra.app.preflight_report import problems_of, remarks_of
from mlops_infra.core import Phase, Plan, PlannedOperation, PlannedStep, StepId
from mlops_infra.engine.errors import PlanMoved
from mlops_infra.engine.result import RunResult
from mlops_infra.errors import InfraError
from mlops_infra.kube.node import POLICY, Node
from mlops_infra.kube.probes import nodes_in
from mlops_infra.model.sections.hosts import Host
from mlops_infra.operations.service import DRAIN, RETURN, Reason
from mlops_infra.phases.host.declared import DECLARED
from mlops_infra.phases.host.running_node import NodeHealth
from mlops_infra.phases.kubeadm.encryption import KEY
from mlops_infra.phases.kubeadm.managers import MANAGERS, kubelet_is_down, refuses_checkpoint
from mlops_infra.phases.lifecycle.outage import Outage, ids_of, only_node
from mlops_infra.phases.preflight.finding import PreflightFinding

__all__ = ["drain_and_change", "drain_refusals", "needs_drains", "refuse_unconfirmed", "with_drains"]

_PHASE = "drains"
_RUNTIME = "runtime"
_OF_KUBELET = (MANAGERS, "kubelet-flags", "kubelet-settings", "static-pod:", f"file:{DECLARED.path}")
"""How the ids of the resources begin that change during a drain. Without the record, a policy that leaves cluster.yaml
after a stopped rollout would stay on the first nodes; and the record covers the static pods too."""


@dataclass(frozen=True, slots=True)
class _Nodes:
    """The nodes of a plan. `down`: get the policies without a drain, because only a working kubelet ends pods.

    `returning`: an earlier `up` has left them out of service. `drained`: the others with new policies.
    """

    down: tuple[Host, ...]
    returning: tuple[Host, ...]
    drained: tuple[Host, ...]


def with_drains(proposal: Proposal) -> Proposal:
    """The proposal of `up` with its drains, their warnings and their refusals. Raises InfraError without an API."""
    nodes = _nodes_of(proposal)
    if not nodes.returning and not nodes.drained:
        return proposal
    now = look(_whole(proposal.platform))
    leaving = [Leaving(now, [host], Reason.POLICY, _allowed(proposal.platform)) for host in nodes.drained]
    # With a node that is still away the guards would refuse too much. They are asked again before each drain.
    refusals = () if nodes.down or nodes.returning else tuple(found for one in leaving for found in obstacles(one))
    refusals += _key_refusals(proposal, nodes)
    notes = remarks_of(found for one in leaving for found in one.warnings())
    if nodes.drained and (only := only_node(now.cluster)) in {host.name for host in nodes.drained}:
        notes += (f"{only} is the only node for ordinary pods: they are down from its drain until it is back",)
    steps = (
        *(_planned(host, RETURN, "let pods start on", "an earlier `up` has drained it") for host in nodes.returning),
        *(_planned(host, DRAIN, "drain", "a policy of the kubelet's managers changes") for host in nodes.drained),
    )
    plan = proposal.plan
    plan = replace(
        plan,
        steps=(*steps, *plan.steps),
        problems=(*plan.problems, *problems_of(refusals)),
        notes=(*plan.notes, *notes),
    )
    return replace(proposal, plan=plan, findings=(*proposal.findings, *refusals))


def drain_refusals(proposal: Proposal, without: str) -> tuple[PreflightFinding, ...]:
    """Refuses drains in the `up` that follows another command, whose plan would not name them.

    `without`: a host that this command takes away.
    """
    names = [host.name for host in _nodes_of(proposal).drained if host.name != without]
    if not names:
        return ()
    brief = "cluster.yaml has a policy of the kubelet's managers that is not applied yet"
    remedy = "run `mlops-infra up` first, or take that change out of cluster.yaml for now"
    return (PreflightFinding("", "refuse", brief, f"it needs a drain of {', '.join(names)}", remedy),)


def needs_drains(proposal: Proposal) -> bool:
    """Whether `with_drains` has added any."""
    return any(step.id.phase == _PHASE for step in proposal.plan.steps)


def drain_and_change(person: Person, proposal: Proposal, *, exactly: bool) -> list[RunResult]:
    """Changes the kubelets of these nodes, and returns the runs. A node that stays unhealthy stays out of service.

    Raises InfraError where a node must not leave, and with `exactly` PlanMoved for changes that the plan did not have.
    """
    platform = _whole(proposal.platform)
    nodes = _nodes_of(proposal)
    now = look(platform)
    allowed = _allowed(platform)
    named = interrupted_endpoints(Leaving(now, [host], Reason.POLICY, allowed) for host in nodes.drained)
    rollout = Rollout(platform, person, Reason.POLICY, allowed, named)
    confirmed = proposal.plan if exactly else None

    def work(outage: Outage, left: frozenset[StepId]) -> tuple[Phase, ...]:
        kubelet = _kubelet_phase(proposal, outage.host, left)
        return (kubelet, *outage.back(left | ids_of([kubelet])))

    with rollout.locked(now):
        for host in nodes.down:
            rollout.apply([_kubelet_phase(proposal, host, frozenset())], confirmed)
        for host in (*nodes.returning, *(one for one in nodes.drained if one not in nodes.returning)):
            leaving = rollout.ask([host])
            rollout.take_out(leaving, work, confirmed)
            rollout.settle(leaving)
    return rollout.runs


def refuse_unconfirmed(rest: Proposal, confirmed: Plan | None) -> None:
    """Raises PlanMoved if the proposal after the drains has further drains, or more changes than were confirmed."""
    more = {operation.title for step in rest.plan.steps if step.id.phase == _PHASE for operation in step.operations}
    if confirmed is not None:
        more |= _items(rest.plan) - _items(confirmed)
    if more:
        brief = "After the drains there is more to change than was planned"
        raise PlanMoved(brief, details="\n".join(sorted(more)), remedy="mlops-infra up")


def _items(plan: Plan) -> set[str]:
    """What it does, except waits: pods that a drain has moved may still be starting."""
    found = set()
    for step in plan.steps:
        found |= {f"{step.id.host}: {change.title}" for change in step.changes if not change.is_wait}
        found |= {f"{step.id.host}: {change}" for one in step.changes for change in one.deletes}
        found |= {f"{step.id.host}: {operation.title}" for operation in step.operations}
    return found


def _nodes_of(proposal: Proposal) -> _Nodes:
    seen = proposal.observation
    cluster = proposal.platform.cluster
    changed = {step.id.host for step in proposal.plan.steps if any(one.resource == MANAGERS for one in step.changes)}
    # A run with --limit may not have asked the API.
    refusing = {name for name in changed if refuses_checkpoint(seen.of(name))}
    listed = nodes_in(seen.api)
    if changed - refusing and not listed:
        listed = _listed_nodes(proposal, changed)
    ready = {name for name, node in listed.items() if node.is_ready} - refusing
    meant = {step.host for phase in proposal.phases if phase.name == _RUNTIME for step in phase.steps}
    # One worker first, as in all rollouts of `up`.
    order = (*cluster.hosts.workers[:1], *cluster.hosts.masters, *cluster.hosts.workers[1:])
    hosts = [host for host in order if host.name in meant and host.name in seen.facts]
    drained = tuple(host for host in hosts if host.name in changed & ready)
    marked = [host for host in hosts if host.name in listed and POLICY in listed[host.name].annotations]
    return _Nodes(
        down=tuple(host for host in hosts if host.name in changed - ready),
        # Without further drains, one that is not Ready is left to the rest of the plan, which may repair it.
        returning=tuple(host for host in marked if drained or host.name in ready),
        drained=drained,
    )


def _listed_nodes(proposal: Proposal, changed: set[str]) -> dict[str, Node]:
    """Asks the API for the nodes. Without it raises InfraError, unless no kubelet runs on the `changed` ones."""
    try:
        return look(_whole(proposal.platform)).nodes
    except InfraError as error:
        down = {name for name in changed if kubelet_is_down(proposal.observation.of(name))}
        if down == changed:
            return {}
        if not down:
            raise
        raise InfraError(
            f"The new policy needs a drain of {', '.join(sorted(changed - down))}, which is not possible now",
            details=error.brief,
            cause=f"The kubelet does not run on {', '.join(sorted(down))}. Repair that first.",
            remedy=f"mlops-infra up --limit {' --limit '.join(sorted(down))}",
        ) from error


def _key_refusals(proposal: Proposal, nodes: _Nodes) -> tuple[PreflightFinding, ...]:
    """A master's static pods change during its drain, and its API server would not start before it has the key."""
    early = {host.name for host in (*nodes.down, *nodes.returning, *nodes.drained)}
    if not any(step.id.phase == KEY and step.id.host in early and step.operations for step in proposal.plan.steps):
        return ()
    brief = "`security.encrypt_secrets` and a policy of the kubelet's managers cannot change in the same run"
    remedy = "take one of the two changes out of cluster.yaml, run `mlops-infra up`, and then add it again"
    return (PreflightFinding("", "refuse", brief, "the drains come before the masters get the key", remedy),)


def _kubelet_phase(proposal: Proposal, host: Host, needs: frozenset[StepId]) -> Phase:
    """The part of this node's step `runtime` that configures its kubelet."""
    step = next(step for phase in proposal.phases for step in phase.steps if step.id == (_RUNTIME, host.name))
    checks = (
        replace(check, changes=tuple(one for one in check.changes if one.id.startswith(_OF_KUBELET)))
        for check in step.resources
        if isinstance(check, NodeHealth)
    )
    resources = (*checks, *(one for one in step.resources if one.id.startswith(_OF_KUBELET)))
    name = f"{host.name}-kubelet"
    step = replace(step, phase=name, resources=resources, operations=(), needs=needs, after=frozenset())
    return Phase(name, f"Kubelet of {host.name}", (step,), quorum=host in proposal.platform.cluster.hosts.masters)


def _planned(host: Host, prefix: str, verb: str, reason: str) -> PlannedStep:
    operation = PlannedOperation(f"{prefix}{host.name}", f"{verb} {host.name}", reason, disruptive=prefix == DRAIN)
    return PlannedStep(StepId(_PHASE, host.name), operations=(operation,))


def _whole(platform: Platform) -> Platform:
    """Masters and load balancers take part in a drain, whatever the command is limited to."""
    return platform.with_context(platform.context, limit=(), phases=None)


def _allowed(platform: Platform) -> Allowed:
    return Allowed(pods=platform.request.allow_pod_loss, jobs=platform.request.evict_jobs)
