"""Why replicas of endpoints are not ready. It reads no log, because a lost node would delay that."""

from __future__ import annotations

from collections.abc import Sequence

from mlops_infra.client.base.session import Session
from mlops_infra.client.serving.endpoints import Endpoint
from mlops_infra.common.json_types import Json
from mlops_infra.kube.node import Node
from mlops_infra.kube.pod import Pod
from mlops_infra.kube.queue import why_no_node
from mlops_infra.pod.contract.endpoints import why_unscheduled
from mlops_infra.pod.contract.jobs import conditions, has_ended, is_leaving
from mlops_infra.pod.serving.replicas import why_broken


def unready_reasons(session: Session, endpoints: Sequence[Endpoint]) -> dict[str, str]:
    """Returns by endpoint why one of its replicas is not ready."""
    found = {}
    for endpoint in endpoints:
        if endpoint.ready >= endpoint.replicas or endpoint.sleep == "waking":
            continue
        for pod in session.items("pods", f"app.kubernetes.io/name=serve-{endpoint.name}"):
            if not (is_leaving(pod) or has_ended(pod) or "Ready" in conditions(pod)):
                found[endpoint.name] = _why_unready(session, pod, endpoint.name)
    return found


def program_status(pod: Json) -> Json:
    return next((status for status in pod["status"].get("containerStatuses", ()) if status["name"] == "program"), {})


def _why_unready(session: Session, pod: Json, name: str) -> str:
    if why_unscheduled([pod]):
        nodes = [Node(node) for node in session.items("nodes", namespace="")]
        return f"a replica waits: {why_no_node(Pod(pod), nodes)}"
    if obstacle := why_broken([pod], may_end=True):
        return f"a replica waits: {obstacle}"
    if "ContainersReady" in conditions(pod):
        return "the node of a replica has stopped reporting"
    program = program_status(pod)
    if program.get("started"):
        return "a replica does not answer or fails --health; if that lasts for --hang-timeout, it is restarted"
    if program.get("restartCount"):
        return f"a replica is restarting after a hang or a crash; see `mlops logs {name}`"
    return "a replica is starting"
