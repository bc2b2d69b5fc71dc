"""The endpoints that exist: their state and their end."""

from __future__ import annotations

import re
from dataclasses import dataclass

from mlops_infra.client.base.session import Session
from mlops_infra.client.runs.runs import Run, run_of, stop, wait_until_saved
from mlops_infra.common.json_types import Json
from mlops_infra.errors import InfraError
from mlops_infra.pod.contract.endpoints import ENDPOINT, SERVES, has_helper, subdomain
from mlops_infra.pod.contract.jobs import is_leaving
from mlops_infra.pod.contract.programs_release import is_endpoint_outdated
from mlops_infra.pod.serving.switching import (
    STORED,
    VERSION,
    previous_of,
)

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
    is_outdated: bool = False
    """Whether it runs the programs of an older release."""


def list_endpoints(session: Session) -> list[Endpoint]:
    deployments = session.items("deployments", ENDPOINT)
    return [endpoint_of(session, found) for found in deployments if found["metadata"]["name"].startswith("serve-")]


def endpoint_named(session: Session, name: str) -> Endpoint:
    return endpoint_of(session, deployment_named(session, name))


def kept_templates(deployment: Json) -> list[Json]:
    """Returns the pod templates of the versions that an endpoint keeps."""
    return list(filter(None, (deployment["spec"]["template"], previous_of(deployment))))


def keys_secret(session: Session, name: str) -> Json | None:
    """Returns the Secret with an endpoint's keys, if there is one. It may be all that is left of the endpoint."""
    if not NAME.fullmatch(name):
        return None
    secret: Json | None = session.api("GET", f"secrets/serve-{name}")
    if secret is None or ENDPOINT not in secret["metadata"].get("labels", {}):
        return None
    return secret


def refuse_old_gateway(session: Session, name: str) -> None:
    """Raises InfraError if a replica has, or would get, a gateway that reloads no keys and reports no counts."""
    selector = f"{ENDPOINT}={name}"
    templates = [deployment["spec"]["template"] for deployment in session.items("deployments", selector)]
    replicas = [pod for pod in session.items("pods", selector) if not is_leaving(pod)]
    if not all(map(has_helper, [*templates, *replicas])):
        raise InfraError(f"{name} runs the gateway of an earlier `mlops`", remedy=f"mlops renew {name}")


def remove(session: Session, name: str, *, keep_keys: bool = False) -> None:
    """Removes an endpoint. Its Deployment goes last, so that an interrupted removal can be repeated."""
    selected, was_released = f"{ENDPOINT}={name}", NAME.fullmatch(name) and stop_releases(session, name)
    # A first release cleans up when it is stopped, and an earlier removal may have left the keys.
    is_partly_gone = was_released or keys_secret(session, name) is not None
    if not is_partly_gone or session.api("GET", f"deployments/serve-{name}"):
        for template in kept_templates(deployment_named(session, name)):
            session.tracking.delete(template["metadata"]["annotations"][STORED])
    for kind in _KINDS:
        if kind == "secrets" and keep_keys:
            session.api("DELETE", kind, labelSelector=selected, fieldSelector=f"metadata.name!=serve-{name}")
        else:
            session.api("DELETE", kind, labelSelector=selected)


def releases_under_way(session: Session, name: str) -> list[Run]:
    return [run for run in map(run_of, session.items("jobs", f"{ENDPOINT}={name}")) if not run.has_ended]


def stop_releases(session: Session, name: str) -> bool:
    """Returns whether there were any."""
    stopped = [stop(session, run) for run in releases_under_way(session, name)]
    wait_until_saved(session, stopped, lambda _: None)
    return bool(stopped)


def deployment_named(session: Session, name: str) -> Json:
    found = session.api("GET", f"deployments/serve-{name}") if NAME.fullmatch(name) else None
    if not found or ENDPOINT not in found["metadata"].get("labels", {}):
        raise InfraError(f"There is no endpoint {name}", remedy="`mlops ps` lists the endpoints.")
    return dict(found)


def endpoint_of(session: Session, deployment: Json) -> Endpoint:
    metadata = deployment["spec"]["template"]["metadata"]
    name = metadata["labels"][ENDPOINT]
    return Endpoint(
        name=name,
        url=url_of(session, name),
        version=metadata["labels"][VERSION],
        serves=metadata["annotations"][SERVES],
        ready=deployment["status"].get("readyReplicas", 0),
        replicas=deployment["spec"]["replicas"],
        is_outdated=is_endpoint_outdated(deployment),
    )


def url_of(session: Session, name: str) -> str:
    """Returns an endpoint's address, which has the domain and the port of MLflow's."""
    return session.login.mlflow_url.replace("//mlflow.", f"//{subdomain(name, session.login.team)}.", 1)
