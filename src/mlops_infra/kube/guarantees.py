"""Guaranteed GPUs: who has them, who borrows, and which Jobs must return theirs. Kueue's sidecar runs this.

docs/decisions/0030-preemption-is-ours.md says why Kueue does not decide that.
"""

from __future__ import annotations

import re
from collections import Counter, defaultdict, deque
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from decimal import Decimal
from itertools import combinations, islice
from typing import Literal

from mlops_infra.kube.fit import Amounts, holds, matches, requests_of, reserved_nodes
from mlops_infra.kube.objects import Object, quantity
from mlops_infra.pod.contract.names import PERSON
from mlops_infra.pod.contract.sleep import SLEEP_AFTER

__all__ = [
    "JOB_UID",
    "PAUSED_UNTIL",
    "PERSON",
    "WORKLOAD",
    "Consumer",
    "Room",
    "Shares",
    "person_of",
    "usable_nodes",
    "workload_of",
]

PAUSED_UNTIL = "mlops/paused-until"
"""The annotation of a Workload that is inactive until this time, in seconds since 1970."""
WORKLOAD = "kueue.x-k8s.io/workload"
"""The annotation of a queued pod with the name of its Workload."""
JOB_UID = "kueue.x-k8s.io/job-uid"
"""The label of a Workload with the uid of its Job."""
_MOST_SWAPS = 50
_HOURS_AHEAD = 1
"""In the order between people, a GPU that somebody holds or is about to get counts as this many hours of use."""


def person_of(pod: Object) -> str:
    return re.sub(r"[^\w.@-]", "_", pod.annotations.get(PERSON, ""), flags=re.ASCII)[:54] or "unknown"


def workload_of(pod: Object) -> str:
    """Returns the full name of a queued pod's Workload."""
    return f"{pod.namespace}/{pod.annotations.get(WORKLOAD, '')}"


@dataclass(eq=False)
class Consumer:
    """A Job in the queue, whose `source` is its Workload, or a pod outside it, which counts as served."""

    source: Object
    template: Object
    count: int
    state: Literal["waiting", "guaranteed", "borrowed", "served"]
    pods: list[Object] = field(default_factory=list)
    gpus: int = 0

    def __post_init__(self) -> None:
        self.team, self.uid = self.source.namespace, str(self.source.metadata["uid"])
        self.size: Amounts = {"pods": Decimal(1), **requests_of(self.template)}
        admitted = None
        if self.state != "waiting":
            admitted = self.source.conditions.get("QuotaReserved", {}).get("lastTransitionTime")
        self.since: str = admitted or self.source.metadata["creationTimestamp"]
        self.rank = (-self.source.spec.get("priority", 0), self.since, self.source.name)

    def nodes(self, *, as_reserved: bool) -> list[str]:
        """Returns the node of each pod. kube-scheduler may have chosen another one than Kueue has reserved."""
        if as_reserved and self.state != "served":
            return [node for count, node in reserved_nodes(self.source) for _ in range(count)]
        return [pod.spec["nodeName"] for pod in self.pods if pod.spec.get("nodeName")]

    @property
    def needs_gpus(self) -> bool:
        """Whether it asks for GPUs of any kind. `gpus` counts only the kind that is guaranteed."""
        return any(name.startswith("nvidia.com/") for name in self.size)

    @property
    def owner(self) -> str:
        return f"{self.team}/{person_of(self.template)}"

    @property
    def without_room(self) -> int:
        """The number of its pods for which kube-scheduler has found no room."""
        return sum("Insufficient" in pod.conditions.get("PodScheduled", {}).get("message", "") for pod in self.pods)


def _consumers(workloads: Iterable[Object], pods: Iterable[Object]) -> Iterator[Consumer]:
    """Yields Jobs and other pods. Terminating pods count as gone: nothing more has to be stopped for their room."""
    of_workload = defaultdict[str, list[Object]](list)
    for pod in pods:
        if "deletionTimestamp" not in pod.metadata:
            of_workload[workload_of(pod)].append(pod)
    for workload in workloads:
        own, (asked, *_) = of_workload.pop(workload.full_name, []), workload.spec["podSets"]
        done = sum(pod_set["count"] for pod_set in workload.status.get("reclaimablePods", ()))
        is_delayed = "requeueAt" in (workload.status.get("requeueState") or {}) and not holds(workload, "Requeued")
        if holds(workload, "Finished"):
            continue
        if "admission" in workload.status and not holds(workload, "Evicted"):
            count = min(workload.status["admission"]["podSetAssignments"][0]["count"], asked["count"] - done)
            yield Consumer(workload, Object(asked["template"]), count, "borrowed", own)
        elif workload.spec.get("active", True) and workload.spec.get("queueName") == "default" and not is_delayed:
            count = min(asked.get("minCount", asked["count"]), asked["count"] - done)
            yield Consumer(workload, Object(asked["template"]), count, "waiting")
    yield from (Consumer(pod, pod, 1, "served", [pod]) for others in of_workload.values() for pod in others)


class Shares:
    """The GPUs at one moment. `gpu` is the name of their resource, and `pods` are those that have not ended.

    With `hours`, the recent GPU hours by "TEAM/PERSON", the people of a team take turns.
    """

    def __init__(
        self,
        gpu: str,
        guarantees: Mapping[str, int],
        workloads: Iterable[Object],
        pods: Iterable[Object],
        hours: Mapping[str, float] | None = None,
    ) -> None:
        self.gpu, self.guarantees = gpu, Counter(guarantees)
        self.all = sorted(_consumers(workloads, pods), key=lambda consumer: consumer.rank)
        for consumer in self.all:
            consumer.gpus = int(consumer.size.get(gpu, 0)) * consumer.count
        for team, gpus in self.for_jobs().items():
            jobs = [job for job in self.with_gpus("borrowed") if job.team == team]
            # A small urgent Job must not turn a large one that was there first into a borrower.
            choices = (_covered(order, {team: gpus}) for order in (jobs, sorted(jobs, key=lambda job: job.since)))
            for job in max(choices, key=lambda covered: _by_team(covered).total()):
                job.state = "guaranteed"
        self.waiting = [job for job in self.all if job.state == "waiting" and job.needs_gpus]
        """The Jobs that wait for GPUs. Those of one team are in the order in which Kueue tries them."""
        if hours is not None:
            self.waiting = _in_turns(self.waiting, self.with_gpus("guaranteed", "borrowed"), hours)

    def with_gpus(self, *states: str) -> list[Consumer]:
        return [consumer for consumer in self.all if consumer.gpus and consumer.state in states]

    def for_jobs(self) -> Counter[str]:
        """Returns the guaranteed GPUs that the served models of each team leave."""
        return self.guarantees - _by_team(self.with_gpus("served"))

    def next_in_line(self, weights: Mapping[str, int]) -> Iterator[Consumer]:
        """Yields the waiting Jobs in the order in which they would start if all fitted."""
        held = _by_team(self.with_gpus("served", "guaranteed", "borrowed"))
        lines = defaultdict[str, list[Consumer]](list)
        for job in self.waiting:
            if job.gpus:
                lines[job.team].append(job)

        def turn(job: Consumer) -> tuple[float, str]:
            return max(held[job.team] + job.gpus - self.guarantees[job.team], 0) / weights.get(job.team, 1), job.since

        while heads := [line[0] for line in lines.values() if line]:
            job = lines[min(heads, key=turn).team].pop(0)
            yield job
            held[job.team] += job.gpus

    def reclaims(self, nodes: Iterable[Object], given_up: Collection[str] = ()) -> dict[Consumer, list[Consumer]]:
        """Returns who waits for guaranteed GPUs and can get them, each with the Jobs that must stop for that."""
        usable = usable_nodes(nodes)
        running = [consumer for consumer in self.all if consumer.state != "waiting"]
        found: dict[Consumer, list[Consumer]] = {}
        room, left = Room(self.gpu, usable, running, as_reserved=False), self.guarantees.copy()
        # A served pod is beyond the guarantee only if that was lowered.
        for consumer in sorted(self.with_gpus("served", "guaranteed"), key=lambda consumer: consumer.without_room):
            left[consumer.team] -= consumer.gpus
            is_due = consumer.without_room and left[consumer.team] >= 0 and consumer.uid not in given_up
            if is_due and (stopped := room.take(consumer, consumer.without_room)) is not None:
                found[consumer] = stopped
        left -= _by_team(self.with_gpus("borrowed"))
        gone = {job for stopped in found.values() for job in stopped}
        room = Room(self.gpu, usable, [consumer for consumer in running if consumer not in gone], as_reserved=True)
        for job in self.waiting:
            is_due = 0 < job.gpus <= left[job.team] and job.uid not in given_up
            if is_due and (stopped := room.take(job, job.count)) is not None:
                found[job] = stopped
                left[job.team] -= job.gpus
        return found


def usable_nodes(nodes: Iterable[Object]) -> list[Object]:
    return [node for node in nodes if node.is_ready and not node.spec.get("unschedulable")]


def _in_turns(waiting: Sequence[Consumer], running: Iterable[Consumer], hours: Mapping[str, float]) -> list[Consumer]:
    """Gives each of a team's places to the next Job of the member who will have used the least by then."""
    used = defaultdict(float, hours)
    for job in running:
        used[job.owner] += job.gpus * _HOURS_AHEAD
    lines = defaultdict[str, dict[str, deque[Consumer]]](dict)
    for job in waiting:
        lines[job.team].setdefault(job.owner, deque()).append(job)
    ordered = []
    for team in (job.team for job in waiting):
        _, _, owner = min((used[owner], line[0].rank, owner) for owner, line in lines[team].items() if line)
        job = lines[team][owner].popleft()
        used[owner] += max(job.gpus, 1) * _HOURS_AHEAD
        ordered.append(job)
    return ordered


def _by_team(consumers: Iterable[Consumer]) -> Counter[str]:
    return Counter(consumer.team for consumer in consumers for _ in range(consumer.gpus))


def _covered(jobs: Iterable[Consumer], gpus: Mapping[str, int]) -> list[Consumer]:
    """Returns the Jobs that fit into their team's GPUs, taken in this order."""
    left, found = Counter(gpus), []
    for job in jobs:
        if job.gpus <= left[job.team]:
            left[job.team] -= job.gpus
            found.append(job)
    return found


class Room:
    """What is free on each node, as Kueue or as kube-scheduler sees it."""

    def __init__(self, gpu: str, nodes: Sequence[Object], running: Sequence[Consumer], *, as_reserved: bool) -> None:
        self._gpu, self._nodes, self._free = gpu, nodes, defaultdict[tuple[str, str], Decimal](Decimal)
        for node in nodes:
            self._free |= {(node.name, name): quantity(has) for name, has in node.status["allocatable"].items()}
        self._places = {consumer: consumer.nodes(as_reserved=as_reserved) for consumer in running}
        self._borrowers = [consumer for consumer in running if consumer.gpus and consumer.state == "borrowed"]
        self._guaranteed = [
            consumer for consumer in running if consumer.state == "guaranteed" and not consumer.without_room
        ]
        for consumer in running:
            self._add(consumer, self._places[consumer], -1)

    def take(self, claimant: Consumer, count: int) -> list[Consumer] | None:
        """Reserves room for so many pods, and returns the borrowers that lose theirs. None if that would not help."""
        allowed = [node.name for node in self._nodes if matches(claimant.template, node)]
        choices = self._swaps(allowed, count)
        if SLEEP_AFTER in claimant.template.annotations:
            # One request must not cost a guaranteed run its GPUs.
            choices = islice(choices, 1)
        for guaranteed, borrowers in choices:
            borrowed = _by_team(borrowers)
            # First the team that borrows least is spared, and its most urgent Job.
            candidates = sorted(borrowers, key=lambda job: (borrowed[job.team], job.team, job.rank))
            if (stopped := self.displace(claimant, count, allowed, candidates)) is not None:
                for job in (*guaranteed, *borrowers):
                    job.state = "guaranteed" if job in guaranteed else "borrowed"
                self._guaranteed, self._borrowers = guaranteed, [job for job in borrowers if job not in stopped]
                return stopped
        return None

    def displace(
        self, claimant: Consumer, count: int, allowed: Sequence[str], candidates: Sequence[Consumer]
    ) -> list[Consumer] | None:
        """Reserves room for so many pods on the allowed nodes, and returns the candidates that lose theirs.

        Each candidate in turn keeps its room unless that is needed. Returns None if all of them would not be enough.
        """
        for job in candidates:
            self._add(job, self._places[job], 1)
        is_possible = len(self._slots(claimant, allowed)) >= count
        stopped = []
        for job in candidates:
            self._add(job, self._places[job], -1)
            if is_possible and len(self._slots(claimant, allowed)) < count:
                self._add(job, self._places[job], 1)
                stopped.append(job)
        if not is_possible:
            return None
        self._add(claimant, self._slots(claimant, allowed)[:count], -1)
        return stopped

    def _swaps(self, allowed: Iterable[str], count: int) -> Iterator[tuple[list[Consumer], list[Consumer]]]:
        """Yields the guaranteed Jobs and the borrowers: as they are, and then with the guarantees moved off some nodes.

        Otherwise a team could hold all nodes, with one guaranteed Job on each.
        """
        yield self._guaranteed, self._borrowers
        jobs, kept, borrowed = self._guaranteed + self._borrowers, _by_team(self._guaranteed), _by_team(self._borrowers)
        nodes = sorted(
            {node for job in self._guaranteed if borrowed[job.team] for node in self._places[job]} & {*allowed}
        )
        for cleared in islice(
            (set(some) for size in range(count) for some in combinations(nodes, size + 1)), _MOST_SWAPS
        ):
            guaranteed = _covered(sorted(jobs, key=lambda job: not cleared.isdisjoint(self._places[job])), kept)
            if _by_team(guaranteed) == kept:
                yield guaranteed, [job for job in jobs if job not in guaranteed]

    def _slots(self, consumer: Consumer, nodes: Iterable[str]) -> list[str]:
        """Returns a node's name for each pod that fits on it. Full nodes come first, as with Kueue."""
        return [
            node
            for node in sorted(nodes, key=lambda node: self._free[node, self._gpu])
            for _ in range(int(min(self._free[node, name] // amount for name, amount in consumer.size.items())))
        ]

    def _add(self, consumer: Consumer, nodes: Iterable[str], sign: int) -> None:
        for node in nodes:
            for name, amount in consumer.size.items():
                self._free[node, name] += sign * amount
