"""What the keeper's modules share about the objects of the ML services in the Kubernetes API."""

from mlops_infra.common.json_types import Json
from mlops_infra.pod.common import api
from mlops_infra.pod.contract.jobs import conditions

NAMESPACE = "mlops-ml"


def path_of(resource: str) -> str:
    """Returns the path of a resource in the namespace of the ML services, such as `pods` or `secrets/NAME`."""
    return api.path_of(NAMESPACE, resource)


def is_ready(pod: Json) -> bool:
    return "Ready" in conditions(pod) and not pod["metadata"].get("deletionTimestamp")
