"""An outage: a host leaves HAProxy, its pods move away, and both return after the work on it."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace

from mlops_infra.core import Facts, FailurePolicy, Operation, Phase, Step, StepId
from mlops_infra.kube.probes import NODES, nodes_in
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.hosts import Host
from mlops_infra.operations.service import Deployment, Drain, Reason, ServingNode
from mlops_infra.phases.addon.capabilities import RunsOnHosts
from mlops_infra.phases.addon.registry import having
from mlops_infra.phases.context import PhaseContext
from mlops_infra.phases.lb.phase import DISABLED, haproxy_file
from mlops_infra.phases.lifecycle.health import check_phase

__all__ = ["Outage", "ids_of", "maintained", "moved", "only_node"]

_PHASES = {
    Reason.MAINTENANCE: ("maintenance-leave", "maintenance-drain", "maintenance-back", "maintenance-rejoin"),
    Reason.REMOVAL: ("node-leave", "node-drain", "node-back", "node-back"),
}
"""Names in the JSON output: out of HAProxy, drain, uncordon, back in HAProxy. Other outages have that of their host."""


@dataclass(frozen=True, slots=True)
class Outage:
    """One host out of service. `by`: the master that drains it. `balancers`: the load balancers that are told."""

    cluster: Cluster
    host: Host
    reason: Reason
    by: Host
    balancers: tuple[Host, ...]
    how: Drain = field(default_factory=Drain)
    inputs: PhaseContext | None = None
    """For maintenance, which has to outlast a reload of HAProxy: it changes its configuration instead of its state."""

    @property
    def drains(self) -> bool:
        """Whether pods are evicted. Those of the only master stay over its reboot: nothing else could run them."""
        if self.reason is Reason.REBOOT:
            return self.host in self.cluster.nodes and self.by != self.host
        return self.reason is not Reason.RESTART

    def cordon(self) -> Phase:
        """For the time in which its Jobs finish. It goes on serving."""
        name = f"{self.host.name}-cordon"
        return Phase(name, f"No new pods on {self.host.name}", (Step(name, self.by.name, (), (self._node.cordon(),)),))

    def leave(self, needs: frozenset[StepId] = frozenset()) -> tuple[Phase, ...]:
        """Out of HAProxy, then the drain."""
        out, drain, _, _ = self._names
        steps = [replace(step, needs=needs) for step in self._on_balancers(out, is_used=False)]
        if self.drains:
            steps.append(Step(drain, self.by.name, (), (self._node.drain(),), needs | {step.id for step in steps}))
        return _phases(steps, f"{self.host.name} leaves service", FailurePolicy())

    def back(self, needs: frozenset[StepId] = frozenset(), *, ended_boot: str = "") -> tuple[Phase, ...]:
        """The node is checked and gets pods and connections again. `ended_boot`: the ID of its previous boot."""
        _, _, uncordon, rejoin = self._names
        own = self.host.own_api_server if self.host in self.cluster.hosts.masters else ""
        checks: tuple[Phase, ...] = ()
        if self.host in self.cluster.nodes and self.reason not in (Reason.RESTART, Reason.REMOVAL):
            checks = (check_phase(self.cluster, self.host, self.reason.value, needs),)
            needs |= ids_of(checks)
        steps = []
        if self.host in self.cluster.nodes and self.reason is not Reason.RESTART:
            steps.append(Step(uncordon, self.by.name, (), (self._node.give_back(own, ended_boot),), needs))
        before = needs | {step.id for step in steps}
        for step in self._on_balancers(rejoin, is_used=True):
            # Also after a failure, unless it stays in maintenance: HAProxy's health checks decide about connections.
            steps.append(replace(step, needs=before) if self.inputs else replace(step, after=before))
        return (*checks, *_phases(steps, f"{self.host.name} returns to service", FailurePolicy(1.0)))

    @property
    def _names(self) -> tuple[str, ...]:
        return _PHASES.get(self.reason) or tuple(f"{self.host.name}-{x}" for x in ("leave", "leave", "back", "back"))

    @property
    def _node(self) -> ServingNode:
        cluster, host = self.cluster, self.host
        # The only server of a backend stays in it: kubeadm itself uses the API through HAProxy.
        backends: tuple[str, ...] = ("api",) if host in cluster.hosts.masters and len(cluster.hosts.masters) > 1 else ()
        if self.drains and cluster.runs_pods(host) and len(cluster.pod_nodes) > 1:
            backends += ("ingress-http", "ingress-https")
        version = cluster.versions.kubernetes if self.reason is Reason.UPGRADE else ""
        return ServingNode(host.name, self.by.own_api_server, self.reason, backends, moved(cluster), version, self.how)

    def _on_balancers(self, phase: str, *, is_used: bool) -> list[Step]:
        if self.inputs is not None:
            away = self.inputs.maintenance - {self.host.name} | (frozenset() if is_used else {self.host.name})
            file = haproxy_file(self.cluster, replace(self.inputs, maintenance=away))
            return [Step(phase, lb.name, (file,)) for lb in self.balancers]
        node = self._node
        told: Operation = node.rejoin_balancer() if is_used else node.leave_balancer()
        return [Step(phase, lb.name, operations=(told,)) for lb in self.balancers if node.backends]


def ids_of(phases: Iterable[Phase]) -> frozenset[StepId]:
    """All their steps. A later step needs them all: one with nothing to do succeeds, also after a failure before it."""
    return frozenset(step.id for phase in phases for step in phase.steps)


def maintained(cluster: Cluster, facts: Mapping[str, Facts], api: Facts) -> dict[str, str]:
    """The nodes in maintenance, and since when.

    A run with `--limit` may not query the API, and it may be down: then HAProxy's configuration tells, without a time.
    """
    if api.value(NODES) is not None:
        return {name: node.maintenance for name, node in nodes_in(api).items() if node.maintenance}
    answers = (facts[lb.name].value(DISABLED) for lb in cluster.hosts.lb if lb.name in facts)
    return {name: "" for answer in answers if answer is not None for name in answer.stdout.split()}


def only_node(cluster: Cluster) -> str:
    """The name of the node whose pods have no other place; empty if there are several."""
    places = cluster.pod_nodes or cluster.hosts.masters
    return places[0].name if len(places) == 1 else ""


def moved(cluster: Cluster) -> tuple[Deployment, ...]:
    """The Deployments of the platform that may have all pods on one node. A drain starts new ones elsewhere first."""
    return (
        *((Deployment("kube-system", "coredns", "k8s-app=kube-dns"),) if len(cluster.nodes) > 1 else ()),
        *(one for addon in having(RunsOnHosts) for one in addon.moved_before_drains(cluster)),
    )


def _phases(steps: list[Step], title: str, failure: FailurePolicy) -> tuple[Phase, ...]:
    names = dict.fromkeys(step.phase for step in steps)
    return tuple(Phase(name, title, tuple(step for step in steps if step.phase == name), failure) for name in names)
