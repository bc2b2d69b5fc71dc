"""The label and the annotations of an endpoint, and what the state of its Deployment means."""

from __future__ import annotations

import json
from collections.abc import Mapping

from mlops_infra.common.json_types import Json
from mlops_infra.pod.contract.jobs import PROGRESS

ENDPOINT = "mlops/endpoint"
"""The label of all objects of an endpoint."""
SERVES = "mlops/serves"
"""The annotation of its pods with the model or the command."""
PREVIOUS = "mlops/previous"
"""The annotation of its Deployment with the earlier pod template."""
THIRD = "mlops/third"
"""That with one more, which is kept because it is the last version that has passed its probation."""
WATCHES = "mlops/watches"
"""The label of an endpoint's watcher. Release 0.5 would take an object with ENDPOINT for one of a version."""
HAS_RECORDS = "mlops/has-records"
"""The annotation of a watcher that has to outlive its endpoint, until it has deleted the last record."""
RECORD_DAYS = "mlops/record-days"
"""The annotation of a replica that records, with the days for which its records are kept."""
HELD_SHARE = "mlops/held-share"
"""The annotation of a canary's Deployment that waits for a person's decision, with its percentage of the requests."""
HELD = "held with"
"""How the progress of its release begins meanwhile."""
PROMOTED = "mlops/promoted"
"""The annotation of a release's Job whose held version is to take over."""
WATCHER_PERMIT = "mlops/watcher-permit"
"""The annotation of a replica with the digest of what the watcher shows its helper."""
PERMIT = "mlops/permit"
"""The annotation of a replica with the digest of what a release shows its helper."""
PERMIT_VOLUME = "permit"
ROLLING = {"type": "RollingUpdate", "rollingUpdate": {"maxUnavailable": 0, "maxSurge": 1}}
RECREATE = {"type": "Recreate"}


def is_held(annotations: Mapping[str, str]) -> bool:
    """Whether the Job with these annotations is a release that waits for a person. Its next pod would wait on."""
    return annotations.get(PROGRESS, "").startswith(HELD) and PROMOTED not in annotations


def is_recreating(deployment: Json) -> bool:
    """Whether its old replicas end before the new ones start."""
    return bool(deployment["spec"]["strategy"].get("type") == RECREATE["type"])


def is_rolled_out(deployment: Json) -> bool:
    status, wanted = deployment["status"], deployment["spec"]["replicas"]
    is_seen = status.get("observedGeneration") == deployment["metadata"]["generation"]
    return is_seen and all(status.get(key, 0) == wanted for key in ("replicas", "updatedReplicas", "availableReplicas"))


LONGEST_WAIT = 600
"""The seconds after which the ingress controller gives a silent request up."""


def has_helper(pod: Json) -> bool:
    """Whether a pod or a pod template has the container that reloads its gateway's keys and reports its counts."""
    return any(container["name"] == "helper" for container in pod["spec"]["containers"])


def gateway_settings(pod: Json) -> Json:
    """Returns what the helper of a pod or a pod template is told. The fields of `Gateway` differ between releases."""
    for container in pod["spec"]["containers"]:
        if container["name"] == "helper":
            return dict(json.loads(container["command"][-1].replace("$$", "$")))
    return {}


def knows_replay(pod: Json) -> bool:
    """Whether the helper of a pod or a pod template keeps a sample, and replays requests."""
    return any(volume["name"] == PERMIT_VOLUME for volume in pod["spec"]["volumes"])


def why_unscheduled(pods: list[Json]) -> str:
    for pod in pods:
        for condition in pod["status"].get("conditions", ()):
            if condition.get("reason") == "Unschedulable":
                return str(condition["message"])
    return ""


def watcher_name(endpoint: str) -> str:
    return f"mlops-watcher-{endpoint}"


def records_folder(endpoint: str) -> str:
    """Returns where an endpoint's records are in its team's bucket."""
    return f"records/{endpoint}/"


def subdomain(name: str, team: str) -> str:
    """Returns the first part of an endpoint's host name. The platform's certificate covers only that one level."""
    return f"{name}-{team}" if team else name
