"""Hosts that are about to leave service, and what that does to their pods."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from functools import cached_property

from mlops_infra.app.outage.situation import Situation
from mlops_infra.kube.node import DRAINED
from mlops_infra.kube.placement import Stranded, stranded
from mlops_infra.kube.pod import Pod
from mlops_infra.model.sections.hosts import Host
from mlops_infra.model.sections.units import seconds_of
from mlops_infra.operations.service import Drain, Reason
from mlops_infra.phases.lifecycle.outage import Outage, moved
from mlops_infra.phases.preflight.finding import PreflightFinding

__all__ = ["Allowed", "Leaving", "names_of"]

LONG_GRACE = 300
"""Seconds. ingress-nginx and Prometheus ask for this much, and end in a moment."""
_SHOWN = 8


@dataclass(frozen=True, slots=True)
class Allowed:
    """The losses that the person has named on the command line."""

    volumes: bool = False
    pods: bool = False
    jobs: bool = False
    ml_data: bool = False
    """`copies` may be deleted although no other node has their data."""
    named: frozenset[str] | None = None
    """The claims whose loss a plan has shown: `volumes` covers no others. None until then."""
    moved: frozenset[str] = frozenset()
    """The claims whose volumes go to another node before the removal."""
    copies: frozenset[str] = frozenset()
    """The claims that their add-on makes again."""


@dataclass(frozen=True)
class Leaving:
    """Hosts that are to be out of service at the same time."""

    now: Situation
    hosts: Sequence[Host]
    reason: Reason
    allowed: Allowed = Allowed()

    def outage(self, host: Host) -> Outage:
        now, cluster = self.now, self.now.cluster
        # Maintenance changes the configuration of HAProxy, which no load balancer may miss.
        balancers = cluster.hosts.lb if self.reason is Reason.MAINTENANCE else now.responding(cluster.hosts.lb)
        grace = max((pod.grace_seconds for pod in self._movable(host)), default=0)
        how = Drain(
            seconds_of(cluster.timeouts.drain), grace, self.is_last_place(host), self.allowed.pods, self.allowed.jobs
        )
        return Outage(cluster, host, self.reason, now.drainer(host, self.hosts.index(host)), balancers, how)

    def is_last_place(self, host: Host) -> bool:
        cluster = self.now.cluster
        return host in (cluster.pod_nodes or cluster.hosts.masters) and not self.now.places(self.hosts)

    def drains(self, host: Host) -> bool:
        """Whether this node has pods to lose."""
        return host.name in self.now.nodes and self.outage(host).drains and not self.was_drained(host)

    def was_drained(self, host: Host) -> bool:
        node = self.now.nodes.get(host.name)
        return node is not None and node.is_cordoned and DRAINED in node.annotations

    def runs(self, host: Host) -> bool:
        """Whether its pods run. A host that is upgraded or rebooted responds, even while its Node is not Ready."""
        return self.now.is_ready(host.name) or self.reason in (Reason.UPGRADE, Reason.REBOOT)

    def evicted(self, host: Host) -> list[Pod]:
        """The pods that its drain evicts. Those of a dead node are gone already."""
        pods = self._movable(host) if self.drains(host) and self.runs(host) else ()
        return [pod for pod in pods if self.allowed.jobs or not pod.is_job]

    def jobs(self, host: Host) -> list[Pod]:
        """The pods of Jobs that run there."""
        is_hit = self.reason is not Reason.RESTART and self.runs(host)
        return [pod for pod in self._movable(host) if pod.is_job and is_hit]

    @cached_property
    def stranded(self) -> dict[Pod, Stranded]:
        """The evicted pods that will not run until their node is back."""
        now, names = self.now, {host.name for host in self.hosts}
        local = {f"{claim.namespace}/{claim.name}" for claim in now.claims if claim.node in names}
        pods = [pod for host in self.hosts for pod in self.evicted(host) if pod.kind]
        others = [
            node for node in now.nodes.values() if node.name not in names and node.is_ready and not node.is_cordoned
        ]
        pinned = {pod: Stranded.VOLUME for pod in pods if pod.claims & local}
        return pinned | stranded((pod for pod in pods if pod not in pinned), others, now.pods)

    def warnings(self) -> tuple[PreflightFinding, ...]:
        """What a plan says about the pods."""
        found = ((host, text) for host in self.hosts for text in self._warnings(host))
        return tuple(PreflightFinding(host.name, "warn", text) for host, text in found)

    def lost_claims(self, host: Host) -> list[str]:
        """The claims whose data goes with this host."""
        kept = self.allowed.moved | self.allowed.copies
        there = (claim.full_name for claim in self.now.claims if claim.node == host.name)
        return [name for name in there if name not in kept and self.reason is Reason.REMOVAL]

    def _warnings(self, host: Host) -> Iterator[str]:
        if self.allowed.volumes and (lost := self.lost_claims(host)):
            yield f"the data of these volumes is lost: {', '.join(lost)}"
        timeouts, pods = self.now.cluster.timeouts, self.evicted(host)
        if (jobs := self.jobs(host)) and self.allowed.jobs:
            yield f"running Jobs are evicted, which can fail them for good: {names_of(jobs)}"
        elif jobs:
            yield f"running Jobs are waited for, up to {timeouts.jobs}, unless --evict-jobs: {names_of(jobs)}"
        if scratch := [pod for pod in (*pods, *jobs) if pod.has_empty_dir]:
            yield f"data in emptyDir volumes is deleted with the pods of {names_of(scratch)}"
        if slow := [pod for pod in (*pods, *jobs) if pod.grace_seconds > LONG_GRACE]:
            yield f"pods may take up to {max(pod.grace_seconds for pod in slow)} s to end: {names_of(slow)}"
        if self.is_last_place(host):
            return
        for why in Stranded:
            if left := [pod for pod in pods if self.stranded.get(pod) is why and not pod.claims & self.allowed.moved]:
                yield f"pods of {names_of(left)} cannot move: {why.value}"
        ours = {f"{one.namespace}/{one.name}" for one in moved(self.now.cluster)}
        for budget in self.now.budgets:
            if not budget.allowed and (held := [p for p in pods if budget.covers(p) and p.workload not in ours]):
                yield (
                    f"the disruption budget {budget.full_name} allows no eviction of {names_of(held)} now. If it does "
                    f"not open within {timeouts.drain} after the cordon, the node returns to service"
                )

    def _movable(self, host: Host) -> list[Pod]:
        return [pod for pod in self.now.pods if pod.node == host.name and pod.is_movable]


def names_of(pods: Iterable[Pod]) -> str:
    """Their workloads, as a list in a sentence."""
    names = sorted({pod.workload for pod in pods})
    return ", ".join(names[:_SHOWN]) + (f" and {len(names) - _SHOWN} more" if len(names) > _SHOWN else "")
