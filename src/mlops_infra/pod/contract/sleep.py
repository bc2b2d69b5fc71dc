"""The names and states of endpoints that may sleep, and of the router that wakes them."""

from __future__ import annotations

import json
from dataclasses import asdict, dataclass
from typing import Literal

from mlops_infra.common.json_types import Json
from mlops_infra.pod.contract.endpoints import SERVES, WATCHES, subdomain
from mlops_infra.pod.contract.formats import known_fields

SLEEP_AFTER = "mlops/sleep-after"
"""The annotation of a pod template with the idle seconds after which its endpoint sleeps."""
WAKING = "mlops/waking"
"""The annotation of an endpoint's Deployment with its `Waking`."""
ROUTER = "mlops-router"
"""The Deployment, the Service and the Ingress of a namespace's router."""
ROUTER_LABELS = {WATCHES: "ROUTER"}
"""It is a watcher to the platform, which restarts and frees it alike. No endpoint can have this name."""
ALL_MODELS = "all-models"
"""The name of the one URL for all language models, and of its keys."""
LONGEST_HOLD = 300
"""The seconds for which a request waits for its endpoint."""
SleepState = Literal["", "awake", "asleep", "waking"]
_PROBES = (
    "/health /healthz /livez /ready /readyz /ping /metrics /favicon.ico /robots.txt "
    "/v2/health/live /v2/health/ready /grpc.health.v1.Health/Check"
)


@dataclass(frozen=True)
class Waking:
    """A wake in progress. The times are seconds since 1970, and `wanted` is the last at which somebody waited."""

    since: float
    wanted: float
    reason: str = "its replica is starting"

    def to_json(self) -> str:
        return json.dumps(asdict(self))


def waking_of(deployment: Json) -> Waking | None:
    text = deployment["metadata"].get("annotations", {}).get(WAKING)
    return Waking(**known_fields(json.loads(text), Waking)) if text else None


def sleep_after(pod: Json) -> int:
    """Returns the seconds of a pod or a pod template, or 0 if it never sleeps."""
    return int(pod["metadata"].get("annotations", {}).get(SLEEP_AFTER, 0))


def sleep_state(deployment: Json) -> SleepState:
    """Returns nothing for an endpoint that never sleeps."""
    if not sleep_after(deployment["spec"]["template"]):
        return ""
    if waking_of(deployment):
        return "waking"
    return "awake" if deployment["spec"]["replicas"] else "asleep"


def is_language_model(pod: Json) -> bool:
    return bool(pod["metadata"]["annotations"][SERVES].startswith(("hf://", "s3://")))


def needs_router(pod: Json) -> bool:
    """Whether the version of a pod or a pod template does."""
    return bool(sleep_after(pod)) or is_language_model(pod)


def probe_paths(health: str, *, is_engine: bool) -> list[str]:
    """Returns the paths whose requests are no use of an endpoint. A page whose --health is / must still wake."""
    own = [health] if health.strip("/") else []
    return [*_PROBES.split(), *own, *(["/v1/models"] if is_engine else [])]


def shared_subdomain(namespace: str) -> str:
    return subdomain(ALL_MODELS, namespace)
