"""Which runs with idle GPUs must stop, because somebody waits for those GPUs. Kueue's sidecar runs this."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence

from mlops_infra.kube.fit import matches
from mlops_infra.kube.guarantees import Consumer, Room, Shares, usable_nodes
from mlops_infra.kube.objects import Object
from mlops_infra.pod.contract.load import Load, load_of, notice_seconds

__all__ = ["idle_seconds", "in_the_way", "may_be_stopped"]


def _loads(job: Consumer, now: float) -> list[Load]:
    """Returns the load of each pod, or nothing unless all of them run and report one."""
    loads = [load for pod in job.pods if (load := load_of(pod.annotations, now))]
    return loads if len(loads) == job.count else []


def idle_seconds(job: Consumer, now: float) -> int:
    """Returns how long all GPUs of a run are known to have been idle."""
    return min((load.idle_seconds for load in _loads(job, now)), default=0)


def may_be_stopped(job: Consumer, limit: int, now: float) -> bool:
    """Whether all GPUs of a run have been idle for `limit` seconds, and it has had time to answer the warning."""
    warned = min((load.warned_seconds or 0 for load in _loads(job, now)), default=0)
    return idle_seconds(job, now) >= limit and warned >= max(notice_seconds(limit), 1)


def in_the_way(
    shares: Shares,
    nodes: Iterable[Object],
    idle: Sequence[Consumer],
    ending: Collection[Consumer],
    with_volumes: Callable[[Object, Sequence[Object]], Sequence[Object]],
) -> Mapping[Consumer, Consumer]:
    """Returns the runs among `idle` whose end lets somebody start, each with who that is.

    The first of `idle` are chosen first. The room of the `ending` Jobs counts as free. `with_volumes` returns those
    nodes on which a pod can have its volumes. A Workload has that in its affinity already.
    """
    usable = usable_nodes(nodes)
    running = [consumer for consumer in shares.all if consumer.state != "waiting" and consumer not in ending]
    # kube-scheduler looks for room for pods that exist, and Kueue for Jobs that wait.
    unplaced = [(consumer, consumer.without_room) for consumer in running if consumer.without_room]
    queued = [(job, job.count) for job in shares.waiting]
    found: dict[Consumer, Consumer] = {}
    for claims, as_reserved in ((unplaced, False), (queued, True)):
        room = Room(shares.gpu, usable, [one for one in running if one not in found], as_reserved=as_reserved)
        for claimant, count in claims:
            if claimant.needs_gpus:
                possible = with_volumes(claimant.source, usable) if claimant.state == "served" else usable
                allowed = [node.name for node in possible if matches(claimant.template, node)]
                candidates = [job for job in reversed(idle) if job not in found]
                found |= dict.fromkeys(room.displace(claimant, count, allowed, candidates) or (), claimant)
    return found
