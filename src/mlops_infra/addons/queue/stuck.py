"""Jobs that entered the queue before Kueue had its sidecar, and hang or would crash it."""

from __future__ import annotations

import json
from dataclasses import dataclass
from shlex import join, quote
from typing import Any

from mlops_infra.addons.queue.kueue import GROUP, QUEUED_PODS, QUOTA, WORKLOADS
from mlops_infra.core import Change, Facts, Kind, Probe, Shell
from mlops_infra.kube.objects import Object, quantity
from mlops_infra.kube.pod import Pod
from mlops_infra.resources import kubectl_prelude

__all__ = ["JobsWithoutRequests", "StuckJobs"]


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


@dataclass(frozen=True, slots=True)
class JobsWithoutRequests:
    """The resource that frees the nodes which are reserved for running Jobs that have only limits. Their pods go on.

    Kueue 0.17.8 crashes at every start while such a Job has a reservation, so this comes before a change of Kueue.
    Such Jobs that wait are deactivated first, so that the old Kueue admits none; `StuckJobs` queues them again.
    """

    id: str = "api:Jobs without requests"
    title: str = "Jobs without requests"

    def probes(self) -> frozenset[Probe[Any]]:
        return frozenset({WORKLOADS})

    def diff(self, facts: Facts) -> Change | None:
        workloads = [Object(one) for one in facts.value(WORKLOADS) or ()]
        waiting = [one for one in workloads if _has_no_flavor(one) and one.spec.get("active", True)]
        running = [one for one in workloads if _crashes_kueue(one)]
        if not waiting and not running:
            return None
        hold = {"op": "add", "path": "/spec/active", "value": False}
        free = {"op": "remove", "path": "/status/admission/podSetAssignments/0/topologyAssignment"}
        script = "".join(_patch(one, "{.metadata.name}", hold) for one in waiting)
        script += "".join(_patch(one, "{..topologyAssignment}", free, "--subresource=status") for one in running)
        lines = "\n".join(f"~ Workload {one.namespace}/{one.name}" for one in (*waiting, *running))
        action = Shell(f"set aside {self.title}", kubectl_prelude() + script, 240)
        return Change(self.id, self.title, Kind.RUN, "they could crash Kueue at its next start", (action,), lines)


def _patch(workload: Object, field: str, step: dict[str, Any], *options: str) -> str:
    """A script that patches a Workload if it still has this field. Its Job may have ended since the plan was made."""
    kubectl, name = ("kubectl", "-n", workload.namespace), f"workloads.{GROUP}/{workload.name}"
    read = join((*kubectl, "get", name, "--ignore-not-found", "-o", f"jsonpath={field}"))
    write = join((*kubectl, "patch", name, *options, "--type=json", "-p", json.dumps([step])))
    return f'found=$({read})\n[ -z "$found" ] || {write}\n'


def _requests(workload: Object) -> dict[str, Any]:
    """The requests of a Workload's pods, by resource. They are not summed, and limits do not count."""
    spec = workload.spec["podSets"][0]["template"]["spec"]
    sizes = (one.get("resources", {}) for one in (spec, *spec["containers"], *spec.get("initContainers", ())))
    amounts = (spec.get("overhead", {}), *(size.get("requests", {}) for size in sizes))
    return {name: amount for one in amounts for name, amount in one.items() if quantity(amount)}


def _crashes_kueue(workload: Object) -> bool:
    pods, *_ = workload.status.get("admission", {}).get("podSetAssignments") or ({},)
    return "topologyAssignment" in pods and "Finished" not in workload.conditions and not _requests(workload)


def _has_no_flavor(workload: Object) -> bool:
    """Whether a Job waits and requests nothing that has a quota, not even the overhead that the sidecar adds."""
    if (
        "admission" in workload.status
        or "Finished" in workload.conditions
        or "ownerReferences" not in workload.metadata
    ):
        return False
    return not _requests(workload).keys() & QUOTA.keys()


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
