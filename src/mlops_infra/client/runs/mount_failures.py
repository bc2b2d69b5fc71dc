"""Why the node of a waiting run cannot mount its volumes."""

from __future__ import annotations

import re
from collections.abc import Sequence

from mlops_infra.client.base.session import Session
from mlops_infra.kube.pod import Pod
from mlops_infra.pod.contract.names import SHARED_CLAIM


def mount_failures(session: Session, pods: Sequence[Pod]) -> dict[str, str]:
    """Returns by Job why its pod's node cannot mount a volume. Only events tell that."""
    unmounted = {
        pod.name: pod for pod in pods if pod.conditions.get("PodReadyToStartContainers", {}).get("status") == "False"
    }
    if not unmounted:
        return {}
    found = {}
    for event in session.items("events", fieldSelector="reason=FailedMount"):
        pod, message = unmounted.get(event["involvedObject"]["name"]), event["message"]
        if pod is None:
            continue
        if SHARED_CLAIM in message:
            remedy = "ask your administrator to run `mlops-infra doctor`"
            found[pod.owner] = f"/shared is not available on {pod.node}; {remedy}"
        elif not re.search("no relationship found|failed to sync \\w+ cache", message):  # These pass.
            found.setdefault(pod.owner, f"{pod.node} cannot mount a volume: {message}")
    return found
