"""The pods that Kubernetes has given up with their node.

Only its kubelet would remove such a pod. Until then it counts for its quota, its Job cannot end, its schedule starts
no further run, and a Deployment that replaces all pods at once waits for it.
"""

from __future__ import annotations

from collections.abc import Iterable

from mlops_infra.common.json_types import Json
from mlops_infra.pod.common.api import Api
from mlops_infra.pod.contract.jobs import is_lost


def free_lost_pods(api: Api, pods: Iterable[Json]) -> list[str]:
    """Removes the lost ones among these pods from the API, and returns their names. Raises RequestError."""
    # A pod has no grace period before its eviction, and 0 when only a finalizer still holds it.
    terminating = [pod for pod in pods if pod["metadata"].get("deletionGracePeriodSeconds")]
    names = [pod["metadata"]["name"] for pod in terminating if is_lost(pod)]
    for name in names:
        api("DELETE", f"pods/{name}", gracePeriodSeconds=0)
    return names
