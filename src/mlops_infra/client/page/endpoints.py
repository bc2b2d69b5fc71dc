"""The endpoints with their versions and replicas."""

from __future__ import annotations

from dataclasses import asdict

from mlops_infra.client.base.session import Session
from mlops_infra.client.serving.endpoints import endpoint_of, kept_templates
from mlops_infra.client.serving.unready import program_status, unready_reasons
from mlops_infra.common.json_types import Json
from mlops_infra.pod.contract.endpoints import ENDPOINT, SERVES
from mlops_infra.pod.contract.jobs import conditions, has_ended, is_leaving
from mlops_infra.pod.serving.switching import VERSION, version_of


def describe_endpoints(session: Session) -> list[Json]:
    """Returns the endpoints of `mlops ps`. The first of the `versions` is the present one."""
    listed = session.items("deployments", ENDPOINT)
    deployments = [found for found in listed if found["metadata"]["name"].startswith("serve-")]
    if not deployments:
        return []
    endpoints = [endpoint_of(session, deployment) for deployment in deployments]
    pods = [pod for pod in session.items("pods", VERSION) if not has_ended(pod)]
    reasons = unready_reasons(session, endpoints)
    described = []
    for endpoint, deployment in zip(endpoints, deployments, strict=True):
        details = {
            "reason": reasons.get(endpoint.name, ""),
            "versions": list(map(_version, kept_templates(deployment))),
            "pods": [_replica(pod) for pod in pods if pod["metadata"]["labels"].get(ENDPOINT) == endpoint.name],
        }
        described.append(asdict(endpoint) | details)
    return described


def _version(template: Json) -> Json:
    return {"id": version_of(template), "serves": template["metadata"]["annotations"].get(SERVES, "")}


def _replica(pod: Json) -> Json:
    if is_leaving(pod):
        state = "ending"
    elif "Ready" in conditions(pod):
        state = "ready"
    else:
        state = "not ready"
    return {
        "name": pod["metadata"]["name"],
        "version": version_of(pod),
        "node": pod["spec"].get("nodeName", ""),
        "state": state,
        "restarts": program_status(pod).get("restartCount", 0),
        "created": pod["metadata"].get("creationTimestamp"),
    }
