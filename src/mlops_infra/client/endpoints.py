"""The endpoints that exist: their state, their key, the way back, and their end."""

from __future__ import annotations

import base64
import json
import re
import time
from collections.abc import Callable
from dataclasses import dataclass

from mlops_infra.client.runs import Run, run_of, stop, wait_until_saved
from mlops_infra.client.serving_objects import ENDPOINT, SERVES, subdomain
from mlops_infra.client.session import Session
from mlops_infra.errors import InfraError
from mlops_infra.pod.release import INGRESS_DELAY, PREVIOUS, STORED, VERSION, is_rolled_out, switch
from mlops_infra.pod.web import Json

NAME = re.compile(r"[a-z0-9]([a-z0-9-]{0,48}[a-z0-9])?")
_KINDS = ("ingresses", "horizontalpodautoscalers", "poddisruptionbudgets", "services", "secrets", "deployments")


@dataclass(frozen=True, slots=True)
class Endpoint:
    """An endpoint. `version` is the id of its release, and `serves` its model or command."""

    name: str
    url: str
    version: str
    serves: str
    ready: int
    replicas: int


def list_endpoints(session: Session) -> list[Endpoint]:
    deployments = session.items("deployments", ENDPOINT)
    return [_endpoint(session, found) for found in deployments if found["metadata"]["name"].startswith("serve-")]


def endpoint_named(session: Session, name: str) -> Endpoint:
    return _endpoint(session, _deployment(session, name))


def key_of(session: Session, name: str) -> str:
    _deployment(session, name)
    return base64.b64decode(session.api("GET", f"secrets/serve-{name}")["data"]["KEY"]).decode()


def roll_back(session: Session, name: str, say: Callable[[str], None]) -> Endpoint:
    """Serves the version from before the last release, or from before the one that is under way."""
    _deployment(session, name)
    stopped = _stop_releases(session, name)
    deployment = _deployment(session, name)
    if not stopped or _endpoint(session, deployment).version in stopped:
        previous = deployment["metadata"]["annotations"].get(PREVIOUS)
        if not previous:
            raise InfraError(f"{name} has no earlier version", remedy=f"`mlops stop {name}` ends the endpoint.")
        patch = switch(json.loads(previous), json.dumps(deployment["spec"]["template"]))
        deployment = session.api("PATCH", f"deployments/serve-{name}", patch)
    say(f"waiting until all replicas serve {_endpoint(session, deployment).serves}")
    while not is_rolled_out(deployment):
        time.sleep(1)
        deployment = _deployment(session, name)
        reasons = [condition["reason"] for condition in deployment["status"].get("conditions", ())]
        if "ProgressDeadlineExceeded" in reasons:
            raise InfraError(f"The earlier version of {name} does not become ready", remedy=f"mlops logs {name}")
    time.sleep(INGRESS_DELAY)  # Until then the withdrawn version may still get a request.
    return _endpoint(session, deployment)


def remove(session: Session, name: str) -> None:
    """Removes an endpoint. Its Deployment goes last, so that an interrupted removal can be repeated."""
    if _stop_releases(session, name) and not session.api("GET", f"deployments/serve-{name}"):
        return  # Its first release has cleaned up.
    deployment = _deployment(session, name)
    templates = [deployment["spec"]["template"]]
    if previous := deployment["metadata"]["annotations"].get(PREVIOUS):
        templates.append(json.loads(previous))
    for template in templates:
        session.tracking.delete(template["metadata"]["annotations"][STORED])
    for kind in _KINDS:
        session.api("DELETE", kind, labelSelector=f"{ENDPOINT}={name}")


def replica_logs(session: Session, name: str) -> dict[str, str]:
    """Returns the last lines of each replica's program, or of its init container while that has not ended."""
    found = {}
    for pod in session.items("pods", f"{ENDPOINT}={name}"):
        container = "fetch" if pod["status"]["phase"] == "Pending" else "program"
        try:
            text = session.api("GET", f"pods/{pod['metadata']['name']}/log", container=container, tailLines=200)
        except InfraError as error:
            text = f"mlops: its log cannot be read: {error.details}\n"
        found[pod["metadata"]["name"]] = text or ""
    return found


def releases_under_way(session: Session, name: str) -> list[Run]:
    return [run for run in map(run_of, session.items("jobs", f"{ENDPOINT}={name}")) if not run.has_ended]


def _stop_releases(session: Session, name: str) -> list[str]:
    stopped = [stop(session, run) for run in releases_under_way(session, name)]
    wait_until_saved(session, stopped, lambda _: None)
    return [run.id for run in stopped]


def _deployment(session: Session, name: str) -> Json:
    found = session.api("GET", f"deployments/serve-{name}") if NAME.fullmatch(name) else None
    if not found or ENDPOINT not in found["metadata"].get("labels", {}):
        raise InfraError(f"There is no endpoint {name}", remedy="`mlops ps` lists the endpoints.")
    return dict(found)


def _endpoint(session: Session, deployment: Json) -> Endpoint:
    metadata = deployment["spec"]["template"]["metadata"]
    name = metadata["labels"][ENDPOINT]
    return Endpoint(
        name=name,
        url=url_of(session, name),
        version=metadata["labels"][VERSION],
        serves=metadata["annotations"][SERVES],
        ready=deployment["status"].get("readyReplicas", 0),
        replicas=deployment["spec"]["replicas"],
    )


def url_of(session: Session, name: str) -> str:
    """Returns an endpoint's address, which has the domain and the port of MLflow's."""
    return session.login.variables["MLFLOW_TRACKING_URI"].replace(
        "//mlflow.", f"//{subdomain(name, session.login.team)}.", 1
    )
