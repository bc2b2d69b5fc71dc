"""Jobs that hang because they entered the queue before Kueue had its sidecar."""

from __future__ import annotations

from dataclasses import dataclass
from shlex import quote
from typing import Any

from mlops_infra.core import Change, Facts, Kind, Probe, Shell
from mlops_infra.kube.objects import Object, quantity
from mlops_infra.kube.pod import Pod
from mlops_infra.phases.addons.queue.kueue import GROUP, QUEUED_PODS, QUOTA, WORKLOADS
from mlops_infra.resources import kubectl_prelude

__all__ = ["StuckJobs"]


@dataclass(frozen=True, slots=True)
class StuckJobs:
    """The resource that sends Jobs through the queue again if they request nothing that has a quota, or if Kueue has
    pinned a pod to a node where it cannot run. A Job with a pod on a node is left alone.

    It deletes their Workloads, which Kueue then creates anew. A deleted pod would count towards `backoffLimit`.
    """

    id: str = "api:stuck Jobs"
    title: str = "Jobs that hang in the queue"

    def probes(self) -> frozenset[Probe[Any]]:
        return frozenset({QUEUED_PODS, WORKLOADS})

    def diff(self, facts: Facts) -> Change | None:
        pods = [pod for pod in map(Pod, facts.value(QUEUED_PODS) or ()) if not pod.has_ended]
        started = {pod.workload for pod in pods if pod.node}
        actions = {pod.workload: _unpin(pod) for pod in pods if _is_pinned(pod) and pod.workload not in started}
        for one in filter(_has_no_flavor, map(Object, facts.value(WORKLOADS) or ())):
            job = f"{one.namespace}/{one.metadata['ownerReferences'][0]['name']}"
            actions[job] = _requeue(job, _deletion(one.namespace, one.name))
        if not actions:
            return None
        lines = "\n".join(f"~ Job {job}" for job in actions)
        return Change(self.id, self.title, Kind.RUN, "they are queued again", tuple(actions.values()), lines)


def _has_no_flavor(workload: Object) -> bool:
    """Whether a Job waits and requests nothing that has a quota, not even the overhead that the sidecar adds."""
    if (
        "admission" in workload.status
        or "Finished" in workload.conditions
        or "ownerReferences" not in workload.metadata
    ):
        return False
    spec = workload.spec["podSets"][0]["template"]["spec"]
    sizes = (one.get("resources", {}) for one in (spec, *spec["containers"], *spec.get("initContainers", ())))
    amounts = (spec.get("overhead", {}), *(size.get(key, {}) for size in sizes for key in ("requests", "limits")))
    return not any(quantity(one.get(name, 0)) for one in amounts for name in QUOTA)


def _is_pinned(pod: Pod) -> bool:
    return (
        f"{GROUP}/podset-unconstrained-topology" in pod.annotations
        and "mlops-infra/unpinned" not in pod.annotations
        and pod.conditions.get("PodScheduled", {}).get("reason") == "Unschedulable"
    )


def _unpin(pod: Pod) -> Shell:
    kubectl, name = f"kubectl -n {quote(pod.namespace)}", quote(f"pod/{pod.name}")
    script = (
        # The pod may have started since the plan was made.
        f"node=$({kubectl} get {name} --ignore-not-found -o 'jsonpath={{.spec.nodeName}}')\n"
        '[ -z "$node" ] || exit 0\n'
        f"{_deletion(pod.namespace, pod.annotations[f'{GROUP}/workload'])}"
        f"{kubectl} wait --for=delete {name} --timeout=90s\n"
    )
    return _requeue(pod.workload, script)


def _deletion(namespace: str, workload: str) -> str:
    return f"kubectl -n {quote(namespace)} delete {quote(f'workloads.{GROUP}/{workload}')} --ignore-not-found\n"


def _requeue(job: str, script: str) -> Shell:
    return Shell(f"queue the Job {job} again", kubectl_prelude() + script, 240)
