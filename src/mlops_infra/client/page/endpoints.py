"""The endpoints with their versions and replicas."""

from __future__ import annotations

import time
from collections.abc import Iterable
from dataclasses import asdict

from mlops_infra.client.base.session import Session
from mlops_infra.client.serving.endpoint_state import Traffic
from mlops_infra.client.serving.endpoints import endpoint_of, read_endpoints
from mlops_infra.client.serving.unready import program_status, unready_reasons
from mlops_infra.common.json_types import Json
from mlops_infra.pod.contract.endpoints import ENDPOINT, SERVES
from mlops_infra.pod.contract.jobs import conditions, has_ended, is_leaving
from mlops_infra.pod.serving.switching import VERSION, kept_templates, version_of
from mlops_infra.pod.serving.traffic import SLOT, Ledger, Slot


def describe_endpoints(session: Session) -> list[Json]:
    """Returns the endpoints of `mlops ps`. The first of the `versions` is the present one."""
    listed = read_endpoints(session)
    if not listed:
        return []
    endpoints = [endpoint_of(session, objects) for objects in listed]
    pods = [pod for pod in session.items("pods", VERSION) if not has_ended(pod)]
    reasons = unready_reasons(session, endpoints)
    described = []
    for endpoint, objects in zip(endpoints, listed, strict=True):
        own_pods = [pod for pod in pods if pod["metadata"]["labels"].get(ENDPOINT) == endpoint.name]
        kept = kept_templates(objects.deployment)
        details = {
            "reason": reasons.get(endpoint.name, ""),
            "versions": list(map(_version, kept)),
            "notices": endpoint.notices,
            "history": _history(objects.ledger, map(version_of, (*kept, *own_pods))) if objects.ledger else {},
            "pods": list(map(_replica, own_pods)),
        }
        described.append(asdict(endpoint) | details)
    return described


def _history(ledger: Ledger, versions: Iterable[str]) -> dict[str, list[Json]]:
    """Returns by version the traffic of each slot of the last day, from its first request on."""
    history = {}
    for version in versions:
        tally = ledger.tally_of(version)
        if tally.slots:
            # One empty slot at each end shows that the requests have begun and ended.
            last = max(tally.slots)
            if last + SLOT < time.time():
                last += SLOT
            starts = range(min(tally.slots) - SLOT, last + 1, SLOT)
            slots = {start: Traffic.of(version, tally.slots.get(start, Slot())) for start in starts}
            history[version] = [asdict(traffic) | {"time": start * 1000} for start, traffic in slots.items()]
    return history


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
