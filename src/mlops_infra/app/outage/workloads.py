"""The waits around a drain: for releases and running Jobs before it, and for the evicted workloads after it."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import suppress

from mlops_infra.app.outage.endpoints import endpoint_of, start_seconds
from mlops_infra.app.outage.leaving import Leaving, jobs_text
from mlops_infra.app.outage.runs import RUN_JOBS, Runs
from mlops_infra.common.waiting import attempts
from mlops_infra.core import API, ApiList, Facts
from mlops_infra.engine.errors import NoMajority
from mlops_infra.errors import InfraError
from mlops_infra.kube.pod import Pod, Workload
from mlops_infra.kube.probes import NODES, PODS, WORKLOADS, nodes_in, pods_in
from mlops_infra.model.sections.units import seconds_of

__all__ = ["wait_for_jobs", "wait_for_releases", "wait_for_workloads", "wait_while", "why_no_pod"]

_REMINDER = 30
_CANNOT_START = ("ImagePullBackOff", "InvalidImageName", "CreateContainerConfigError")


def wait_for_releases(leaving: Leaving, note: Callable[[str], None]) -> None:
    """Waits for the releases that may need these hosts. Raises InfraError after `timeouts.jobs`."""

    def under_way(api: Facts) -> str:
        return ", ".join(Runs(api, pods_in(api)).releases_on(leaving.names))

    _wait_for_work(leaving, "releases", under_way, note)


def wait_for_jobs(leaving: Leaving, note: Callable[[str], None]) -> None:
    """Waits until no Job works on these hosts, which are cordoned. Raises InfraError after `timeouts.jobs`."""

    def running(api: Facts) -> str:
        # The pods of a dead node stay Running.
        alive = [name for name, node in nodes_in(api).items() if name in leaving.names and node.is_ready]
        pods = pods_in(api)
        runs = Runs(api, pods)
        there = (pod for pod in pods if pod.node in alive and pod.why_not_ready not in _CANNOT_START)
        return jobs_text(runs, filter(runs.is_waited_for, there))

    _wait_for_work(leaving, "Jobs", running, note)


def _wait_for_work(leaving: Leaving, what: str, running: Callable[[Facts], str], note: Callable[[str], None]) -> None:
    hosts = ", ".join(leaving.names)
    limit = leaving.now.cluster.timeouts.jobs

    def remind(text: str) -> None:
        note(f"waiting for {what} on {hosts}: {text}")

    if left := wait_while(leaving, running, seconds_of(limit), 5, remind, more=[RUN_JOBS]):
        raise InfraError(
            f"{what} still run after {limit}, so it was not drained: {left}",
            host=hosts,
            remedy="Run it again later, raise `timeouts.jobs` in cluster.yaml, or add --evict-jobs.",
        )


def wait_for_workloads(leaving: Leaving, note: Callable[[str], None], *, is_back: bool) -> None:
    """Waits until each evicted Deployment and StatefulSet has as many ready pods as before, or all that it wants.

    `is_back`: the nodes are in service again, so the pods that could not move count too. Raises InfraError after
    `timeouts.drain`, or after an endpoint's own time to start.
    """
    evicted = [pod for host in leaving.hosts for pod in leaving.evicted(host) if pod.is_ready and pod.kind in WORKLOADS]
    limit = leaving.now.cluster.timeouts.drain
    _wait_until_ready(leaving, [pod for pod in evicted if not endpoint_of(pod)], limit, note, is_back=is_back)
    if replicas := [pod for pod in evicted if endpoint_of(pod)]:
        seconds = max(start_seconds(leaving.now, pod) for pod in replicas)
        _wait_until_ready(leaving, replicas, f"{seconds}s", note, is_back=is_back)


def _wait_until_ready(
    leaving: Leaving, evicted: Sequence[Pod], limit: str, note: Callable[[str], None], *, is_back: bool
) -> None:
    hit = {(pod.kind, pod.workload) for pod in evicted}
    before = Counter(key for pod in leaving.now.pods if pod.is_ready and (key := (pod.kind, pod.workload)) in hit)
    before.subtract((pod.kind, pod.workload) for pod in evicted if pod in leaving.stranded and not is_back)

    def short(api: Facts) -> Iterator[str]:
        waiting = {pod.workload: pod for pod in map(Pod, api.value(PODS) or ()) if not pod.is_ready}
        for kind, probe in WORKLOADS.items():
            for one in map(Workload, api.value(probe) or ()):
                if one.ready < min(one.wanted, before[kind, one.full_name]):
                    pod = waiting.get(one.full_name)
                    why = pod.why_not_ready if pod else why_no_pod(one)
                    yield f"{one.full_name} has {one.ready} of {one.wanted} ready pods ({why})"

    if not +before or leaving.allowed.pods:
        return
    if left := wait_while(
        leaving, lambda api: "; ".join(short(api)), seconds_of(limit), 1, lambda text: note(f"waiting: {text}")
    ):
        raise InfraError(
            f"workloads that were ready before its drain are not ready after {limit}",
            host=", ".join(host.name for host in leaving.hosts),
            details=left.replace("; ", "\n"),
            remedy="mlops-infra doctor   If they only start slowly, raise `timeouts.drain` in cluster.yaml.",
        )


def why_no_pod(workload: Workload) -> str:
    return str(workload.conditions.get("ReplicaFailure", {}).get("message", "no new pod"))


def wait_while(
    leaving: Leaving,
    missing: Callable[[Facts], str],
    seconds: int,
    pause: int,
    note: Callable[[str], None],
    *,
    more: Collection[ApiList] = (),
) -> str:
    """Waits until `missing` names nothing. Returns what it named last. It gets nodes, pods, workloads and `more`."""
    platform = leaving.now.platform
    probes = frozenset({NODES, PODS, *WORKLOADS.values(), *more})
    masters = [leaving.now.drainer(leaving.hosts[0])]
    left, told = "", -float(_REMINDER)
    for waited in attempts(seconds * platform.cluster.timeouts.scale, pause):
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
