"""The endpoints that exist: their state, the way back, and their end."""

from __future__ import annotations

import re
import time
from collections.abc import Callable
from dataclasses import dataclass

from mlops_infra.client.base.session import Session
from mlops_infra.client.runs.runs import Run, run_of, stop, wait_until_saved
from mlops_infra.client.serving.serving_objects import subdomain
from mlops_infra.errors import InfraError
from mlops_infra.pod.common.endpoint_labels import ENDPOINT, SERVES
from mlops_infra.pod.common.web import Json
from mlops_infra.pod.serving.keys import DEFAULT_ENTRY, caller_of
from mlops_infra.pod.serving.replicas import has_helper
from mlops_infra.pod.serving.switching import (
    INGRESS_DELAY,
    STORED,
    VERSION,
    adjust,
    annotating,
    conclude,
    exclude_each_other,
    is_recreating,
    is_rolled_out,
    previous_of,
    switch,
    version_of,
)

NAME = re.compile(r"[a-z0-9]([a-z0-9-]{0,48}[a-z0-9])?")
_ROLLED_BACK_TO = "mlops/rolled-back-to"
"""The annotation of a Deployment with the version that the last rollback has chosen."""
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


def roll_back(session: Session, name: str, say: Callable[[str], None], to: str = "") -> Endpoint:
    """Serves the version from before the last release, or from before the one under way. A repetition only waits."""
    path, deployment = f"deployments/serve-{name}", _deployment(session, name)
    target = to or _way_back(session, deployment, say)
    _refuse_lost_keys(session, _template_of(deployment, target))
    # This comes first, so that a repetition after an interruption has the same target.
    session.api("PATCH", path, [annotating(_ROLLED_BACK_TO, target)])
    _stop_releases(session, name)
    deployment = _deployment(session, name)
    if version_of(present := deployment["spec"]["template"]) != target:
        template = _template_of(deployment, target)
        if replaces := exclude_each_other(present, template):
            say(f"{name} will not answer between this version's end and the earlier one's start")
        deployment = session.api("PATCH", path, switch(template, present, replaces=replaces))
    if is_recreating(deployment):
        adjust(session.api, deployment)
    say(f"waiting until all replicas serve {_endpoint(session, deployment).serves}")
    while not is_rolled_out(deployment):
        time.sleep(1)
        deployment = _deployment(session, name)
        reasons = [condition["reason"] for condition in deployment["status"].get("conditions", ())]
        if "ProgressDeadlineExceeded" in reasons:
            raise InfraError(f"The earlier version of {name} did not become ready", remedy=f"mlops logs {name}")
    conclude(session.api, deployment)
    time.sleep(INGRESS_DELAY)  # Until then the withdrawn version may still get a request.
    return _endpoint(session, deployment)


def _way_back(session: Session, deployment: Json, say: Callable[[str], None]) -> str:
    """Returns the version that a rollback serves."""
    present, previous = _endpoint(session, deployment), previous_of(deployment)
    under_way = [run.id for run in releases_under_way(session, present.name)]
    if under_way and present.version not in under_way:
        return present.version
    if deployment["metadata"]["annotations"].get(_ROLLED_BACK_TO) == present.version:
        say(f"{present.name} was rolled back already")
        if previous:
            command = f"mlops rollback {present.name} --to {version_of(previous)}"
            say(f"to return to the version that the rollback has withdrawn ({_serves(previous)}): {command}")
        return present.version
    if not previous:
        remedy = f"`mlops stop {present.name}` ends the endpoint."
        raise InfraError(f"{present.name} has no earlier version", remedy=remedy)
    return version_of(previous)


def _template_of(deployment: Json, version: str) -> Json:
    templates = {version_of(template): template for template in _templates(deployment)}
    if version not in templates:
        kept = ", ".join(f"{id_} ({_serves(template)})" for id_, template in templates.items())
        raise InfraError(f"The version {version} is not kept", remedy=f"Give --to one of {kept}. The first serves now.")
    return templates[version]


def _templates(deployment: Json) -> list[Json]:
    """Returns the pod templates of the versions that an endpoint keeps."""
    return list(filter(None, (deployment["spec"]["template"], previous_of(deployment))))


def _serves(template: Json) -> str:
    return str(template["metadata"]["annotations"][SERVES])


def _refuse_lost_keys(session: Session, template: Json) -> None:
    name = template["metadata"]["labels"][ENDPOINT]
    if has_helper(template):
        return
    secret = session.api("GET", f"secrets/serve-{name}") or {}
    if others := sorted({caller_of(entry) for entry in secret.get("data", ()) if entry != DEFAULT_ENTRY}):
        raise InfraError(
            f"That version has the gateway of an earlier `mlops`, which would refuse keys of {', '.join(others)}",
            remedy=f"Release it again ({_serves(template)}) with `mlops serve --keep`, or first withdraw those keys.",
        )


def keys_secret(session: Session, name: str) -> Json | None:
    """Returns the Secret with an endpoint's keys, if there is one. It may be all that is left of the endpoint."""
    if not NAME.fullmatch(name):
        return None
    secret: Json | None = session.api("GET", f"secrets/serve-{name}")
    if secret is None or ENDPOINT not in secret["metadata"].get("labels", {}):
        return None
    return secret


def remove(session: Session, name: str, *, keep_keys: bool = False) -> None:
    """Removes an endpoint. Its Deployment goes last, so that an interrupted removal can be repeated."""
    selected, was_released = f"{ENDPOINT}={name}", NAME.fullmatch(name) and _stop_releases(session, name)
    # A first release cleans up when it is stopped, and an earlier removal may have left the keys.
    is_partly_gone = was_released or keys_secret(session, name) is not None
    if not is_partly_gone or session.api("GET", f"deployments/serve-{name}"):
        for template in _templates(_deployment(session, name)):
            session.tracking.delete(template["metadata"]["annotations"][STORED])
    for kind in _KINDS:
        if kind == "secrets" and keep_keys:
            session.api("DELETE", kind, labelSelector=selected, fieldSelector=f"metadata.name!=serve-{name}")
        else:
            session.api("DELETE", kind, labelSelector=selected)


def releases_under_way(session: Session, name: str) -> list[Run]:
    return [run for run in map(run_of, session.items("jobs", f"{ENDPOINT}={name}")) if not run.has_ended]


def _stop_releases(session: Session, name: str) -> bool:
    """Returns whether there were any."""
    stopped = [stop(session, run) for run in releases_under_way(session, name)]
    wait_until_saved(session, stopped, lambda _: None)
    return bool(stopped)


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
    return session.login.mlflow_url.replace("//mlflow.", f"//{subdomain(name, session.login.team)}.", 1)
