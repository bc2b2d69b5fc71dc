"""The waits around a drain: for running Jobs before it, and for the evicted workloads after it."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import suppress

from mlops_infra.app.outage.leaving import Leaving, names_of
from mlops_infra.app.wait import attempts
from mlops_infra.core import API, Facts
from mlops_infra.engine.errors import NoMajority
from mlops_infra.errors import InfraError
from mlops_infra.kube.node import NODES, nodes_in
from mlops_infra.kube.pod import PODS, WORKLOADS, Pod, Workload
from mlops_infra.model.sections.units import seconds_of

__all__ = ["wait_for_jobs", "wait_for_workloads"]

_REMINDER = 30
_CANNOT_START = ("ImagePullBackOff", "InvalidImageName", "CreateContainerConfigError")


def wait_for_jobs(leaving: Leaving, note: Callable[[str], None]) -> None:
    """Waits until no Job runs on these hosts, which are cordoned. Raises InfraError after `timeouts.jobs`."""
    names, limit = [host.name for host in leaving.hosts], leaving.now.cluster.timeouts.jobs

    def running(api: Facts) -> str:
        # The pods of a dead node stay Running.
        alive = [name for name, node in nodes_in(api).items() if name in names and node.is_ready]
        pods = (pod for pod in map(Pod, api.value(PODS) or ()) if pod.node in alive and pod.is_job)
        return names_of(pod for pod in pods if not pod.has_ended and pod.why_not_ready not in _CANNOT_START)

    if left := _wait(leaving, running, limit, 5, lambda text: note(f"waiting for Jobs on {', '.join(names)}: {text}")):
        raise InfraError(
            f"Jobs still run after {limit}, so it was not drained: {left}",
            host=", ".join(names),
            remedy="Run it again later, raise `timeouts.jobs` in cluster.yaml, or add --evict-jobs.",
        )


def wait_for_workloads(leaving: Leaving, note: Callable[[str], None], *, is_back: bool) -> None:
    """Waits until each evicted Deployment and StatefulSet has as many ready pods as before, or all that it wants.

    `is_back`: the nodes are in service again, so the pods that could not move count too. Raises InfraError after
    `timeouts.drain`.
    """
    evicted = [pod for host in leaving.hosts for pod in leaving.evicted(host) if pod.is_ready and pod.kind in WORKLOADS]
    hit = {(pod.kind, pod.workload) for pod in evicted}
    before = Counter(key for pod in leaving.now.pods if pod.is_ready and (key := (pod.kind, pod.workload)) in hit)
    before.subtract((pod.kind, pod.workload) for pod in evicted if pod in leaving.stranded and not is_back)

    def short(api: Facts) -> Iterator[str]:
        waiting = {pod.workload: pod for pod in map(Pod, api.value(PODS) or ()) if not pod.is_ready}
        for kind, probe in WORKLOADS.items():
            for one in map(Workload, api.value(probe) or ()):
                if one.ready < min(one.wanted, before[kind, one.full_name]):
                    pod, failure = waiting.get(one.full_name), one.conditions.get("ReplicaFailure", {})
                    why = pod.why_not_ready if pod else failure.get("message", "no new pod")
                    yield f"{one.full_name} has {one.ready} of {one.wanted} ready pods ({why})"

    limit = leaving.now.cluster.timeouts.drain
    if not +before or leaving.allowed.pods:
        return
    if left := _wait(leaving, lambda api: "; ".join(short(api)), limit, 1, lambda text: note(f"waiting: {text}")):
        raise InfraError(
            f"workloads that were ready before its drain are not ready after {limit}",
            host=", ".join(host.name for host in leaving.hosts),
            details=left.replace("; ", "\n"),
            remedy="mlops-infra doctor   If they only start slowly, raise `timeouts.drain` in cluster.yaml.",
        )


def _wait(
    leaving: Leaving, missing: Callable[[Facts], str], limit: str, pause: int, note: Callable[[str], None]
) -> str:
    """Waits until `missing` names nothing. Returns what it named last."""
    platform, probes = leaving.now.platform, frozenset({NODES, PODS, *WORKLOADS.values()})
    masters = [leaving.now.drainer(leaving.hosts[0])]
    left, told = "", -float(_REMINDER)
    for waited in attempts(seconds_of(limit) * platform.cluster.timeouts.scale, pause):
        if platform.lock is not None:
            # The network of the workstation may come and go in these hours. The next write needs the lock again.
            with suppress(NoMajority):
                platform.lock.renew()
        api = platform.look({API: probes, **{master.name: frozenset() for master in masters}}).api
        if any(api.value(probe) is None for probe in probes):
            left, masters = "the API does not respond", list(platform.cluster.hosts.masters)
        elif not (left := missing(api)):
            break
        if waited - told >= _REMINDER:
            told = waited
            note(left)
    return left
