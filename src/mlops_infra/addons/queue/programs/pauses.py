"""Takes a run out of the queue for some minutes when its pod asks for that, because it waits for the platform."""

import logging
import time

from mlops_infra.addons.queue.programs.placement import KUEUE
from mlops_infra.common.json_types import Json
from mlops_infra.kube.guarantees import JOB_UID, PAUSED_UNTIL
from mlops_infra.kube.objects import Object
from mlops_infra.pod.common.api import Api

_ASKS = "mlops/pause"
_SECONDS = 300
log = logging.getLogger("sidecar")


def pause_and_resume(api: Api, workloads: list[Object], pods: list[Object]) -> None:
    """Deactivates and reactivates Workloads. Kueue suspends the Job of an inactive one, and gives its GPUs away."""
    asking = {
        owner["uid"]
        for pod in pods
        if _ASKS in pod.metadata.get("annotations", {}) and "deletionTimestamp" not in pod.metadata
        for owner in pod.metadata.get("ownerReferences", ())
    }
    for workload in workloads:
        until = workload.metadata.get("annotations", {}).get(PAUSED_UNTIL)
        is_asked = workload.labels.get(JOB_UID) in asking
        changes: Json
        if until and time.time() > int(until):
            changes = {"metadata": {"annotations": {PAUSED_UNTIL: None}}, "spec": {"active": True}}
        elif is_asked and workload.spec.get("active", True):
            until = str(int(time.time()) + _SECONDS)
            changes = {"metadata": {"annotations": {PAUSED_UNTIL: until}}, "spec": {"active": False}}
            log.warning("%s waits for the platform, and gives its GPUs back", workload.full_name)
        else:
            continue
        api.patch(f"{KUEUE}/namespaces/{workload.namespace}/workloads/{workload.name}", changes)
