"""Hosts that are about to leave service, and what that does to their pods."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from functools import cached_property

from mlops_infra.app.outage.endpoints import SingleReplica, endpoint_of, single_replicas, start_seconds
from mlops_infra.app.outage.runs import Runs, is_chain, is_launcher
from mlops_infra.app.outage.situation import Situation
from mlops_infra.common.text import some_of
from mlops_infra.kube.node import DRAINED
from mlops_infra.kube.placement import Stranded, stranded
from mlops_infra.kube.pod import Pod
from mlops_infra.model.sections.hosts import Host
from mlops_infra.model.sections.units import seconds_of
from mlops_infra.operations.service import Drain, Reason
from mlops_infra.phases.lifecycle.outage import Outage, moved
from mlops_infra.phases.preflight.finding import PreflightFinding
from mlops_infra.pod.contract.endpoints import WATCHES
from mlops_infra.pod.contract.jobs import ID

__all__ = ["Allowed", "Leaving", "interrupted_endpoints", "jobs_text", "names_of"]

LONG_GRACE = 300
"""Seconds. ingress-nginx and Prometheus ask for this much, and end in a moment."""
_SHOWN = 8
_SHOWN_JOBS = 20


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

    @property
    def names(self) -> list[str]:
        return [host.name for host in self.hosts]

    def outage(self, host: Host) -> Outage:
        now, cluster = self.now, self.now.cluster
        # Maintenance changes the configuration of HAProxy, which no load balancer may miss.
        balancers = cluster.hosts.lb if self.reason is Reason.MAINTENANCE else now.responding(cluster.hosts.lb)
        grace = max((pod.grace_seconds for pod in self._movable(host)), default=0)
        how = Drain(
            seconds=self._eviction_seconds(host),
            grace=grace,
            is_only=self.is_last_place(host),
            deletes_bare_pods=self.allowed.pods,
            evicts_jobs=self.allowed.jobs,
            # A chain that is still there after the wait for Jobs was found waiting itself.
            launchers=tuple(pod.full_name for pod in self.jobs(host) if is_launcher(pod) or is_chain(pod)),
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
        """The pods that its drain evicts, and that need another node. Those of a dead node are gone already."""
        pods = self._movable(host) if self.drains(host) and self.runs(host) else ()
        return [pod for pod in pods if self.allowed.jobs or not pod.is_job]

    def jobs(self, host: Host) -> list[Pod]:
        """The pods of Jobs that run there."""
        return [pod for pod in self._movable(host) if pod.is_job and self._interrupts(host)]

    @cached_property
    def releases(self) -> list[str]:
        """The endpoints with a release under way that may need these nodes."""
        return self.now.runs.releases_on([host.name for host in self.hosts if self._interrupts(host)])

    @cached_property
    def single_replicas(self) -> list[SingleReplica]:
        nodes = [host.name for host in self.hosts if self._interrupts(host)]
        return single_replicas(self.now, nodes, self.releases if self.allowed.jobs else ())

    @cached_property
    def stranded(self) -> dict[Pod, Stranded]:
        """The evicted pods that will not run until their node is back."""
        now, names = self.now, {host.name for host in self.hosts}
        local = {f"{claim.namespace}/{claim.name}" for claim in now.claims if claim.node in names}
        pods = [pod for host in self.hosts for pod in self.evicted(host) if pod.kind]
        others = now.usable_nodes(names)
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
        timeouts = self.now.cluster.timeouts
        pods = self.evicted(host)
        jobs = self.jobs(host)
        yield from self._job_warnings(jobs)
        yield from self._endpoint_warnings(host)
        # A run's files are saved, and a replica fetches its own again.
        others = [pod for pod in (*pods, *jobs) if not pod.labels.keys() & {ID, WATCHES} and not endpoint_of(pod)]
        if scratch := [pod for pod in others if pod.has_empty_dir]:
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

    def _job_warnings(self, jobs: Sequence[Pod]) -> Iterator[str]:
        runs = self.now.runs
        if launchers := jobs_text(runs, filter(is_launcher, jobs)):
            yield f"sweeps and schedules are not waited for, and continue in a new pod: {launchers}"
        if held := jobs_text(runs, filter(runs.is_held_release, jobs)):
            yield f"held releases start their canaries again in a new pod: {held}"
        others = jobs_text(runs, (pod for pod in jobs if not is_launcher(pod) and not runs.is_held_release(pod)))
        if others and self.allowed.jobs:
            yield f"running Jobs are evicted, which can fail them for good: {others}"
        elif others:
            yield f"running Jobs are waited for, up to {self.now.cluster.timeouts.jobs}, unless --evict-jobs: {others}"
            if chains := names_of(filter(is_chain, jobs)):
                yield f"these runs are restarted instead if a run that they have started waits for a node: {chains}"

    def _endpoint_warnings(self, host: Host) -> Iterator[str]:
        if self.releases and not self.allowed.jobs:
            yield f"the releases of these endpoints are waited for before the cordon: {', '.join(self.releases)}"
        for single in self.single_replicas:
            if single.pod.node != host.name:
                continue
            moves = f"the endpoint {single.endpoint} first gets a replica on another node"
            if single.obstacle:
                yield single.outage
            elif self.allowed.pods:
                yield f"{moves}; if that fails, it will not answer for a while"
            else:
                yield f"{moves}, and keeps answering"
        if self.is_last_place(host):
            return
        for name, replicas in self._replicas(host).items():
            if sum(pod in self.stranded for pod in replicas) > 1:
                yield (
                    f"the endpoint {name} will stop the drain: it may lack only one replica, and several cannot move. "
                    "Make room for them, or have it released with fewer --replicas"
                )

    def _eviction_seconds(self, host: Host) -> int:
        """Returns how long budgets may delay the drain. An endpoint's opens only when its last new replica is ready."""
        seconds = seconds_of(self.now.cluster.timeouts.drain)
        for _, *later in self._replicas(host).values():
            if later and not stranded(later, self.now.usable_nodes(self.names), self.now.pods):
                seconds = max(seconds, sum(start_seconds(self.now, pod) for pod in later))
        return seconds

    def _replicas(self, host: Host) -> dict[str, list[Pod]]:
        """Returns its ready replicas, by endpoint."""
        found: dict[str, list[Pod]] = {}
        for pod in self._movable(host):
            if endpoint_of(pod) and pod.is_ready and not pod.is_terminating:
                found.setdefault(endpoint_of(pod), []).append(pod)
        return found

    def _interrupts(self, host: Host) -> bool:
        return self.reason is not Reason.RESTART and self.runs(host)

    def _movable(self, host: Host) -> list[Pod]:
        return [pod for pod in self.now.pods if pod.node == host.name and pod.is_movable]


def interrupted_endpoints(planned: Iterable[Leaving]) -> frozenset[str]:
    """Returns the endpoints whose outage the warnings of these drains name."""
    return frozenset(single.endpoint for leaving in planned for single in leaving.single_replicas if single.obstacle)


def jobs_text(runs: Runs, pods: Iterable[Pod]) -> str:
    """Returns their Jobs as a list in a sentence, with the person and the remaining time of each run."""
    return some_of(sorted({runs.describe(pod) for pod in pods}), _SHOWN_JOBS)


def names_of(pods: Iterable[Pod]) -> str:
    """Their workloads, as a list in a sentence."""
    names = sorted({pod.workload for pod in pods})
    return some_of(names, _SHOWN)
