"""Ends the pods and the Workloads that a deleted Job has left behind.

The API's clients delete a Job without its dependents by default. Its pods would then keep their GPUs outside the queue
and the team's quota, and Kueue would keep these booked even after the pods have ended.
"""

import logging

from mlops_infra.addons.queue.programs.placement import KUEUE, QUEUED_CLASS
from mlops_infra.kube.guarantees import JOB_UID, workload_of
from mlops_infra.kube.objects import Object
from mlops_infra.pod.common.api import Api, path_of

log = logging.getLogger("sidecar")


def end_orphans(api: Api, workloads: list[Object], pods: list[Object]) -> None:
    """`pods` are those that have not ended. A Workload stays until its pods have, so their room stays booked."""
    orphaned = [workload for workload in workloads if JOB_UID in workload.labels and not _has_job(workload)]
    names = {workload.full_name for workload in orphaned}
    for pod in pods:
        was_queued = workload_of(pod) in names or pod.spec.get("priorityClassName") == QUEUED_CLASS
        if was_queued and not _has_job(pod):
            _delete(api, path_of(pod.namespace, f"pods/{pod.name}"), pod)
    in_use = set(map(workload_of, pods))
    for workload in orphaned:
        if workload.full_name not in in_use:
            _delete(api, f"{KUEUE}/namespaces/{workload.namespace}/workloads/{workload.name}", workload)


def _has_job(dependent: Object) -> bool:
    return any(owner["kind"] == "Job" for owner in dependent.metadata.get("ownerReferences", ()))


def _delete(api: Api, path: str, orphan: Object) -> None:
    if "deletionTimestamp" not in orphan.metadata:
        api.delete(path, {"preconditions": {"uid": orphan.metadata["uid"]}})
        log.warning("%s is deleted, because it no longer has a Job", orphan.full_name)
