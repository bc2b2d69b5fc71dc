"""The endpoints that exist: their state and their end."""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Callable
from dataclasses import dataclass

from mlops_infra.client.base.session import Session
from mlops_infra.client.runs.runs import Run, own_jobs, run_of, stop, wait_until_saved
from mlops_infra.client.serving.endpoint_state import (
    Candidate,
    FailedRelease,
    Probation,
    Traffic,
    candidate_of,
    describe_probation,
    failed_releases,
    last_hour,
    ledger_of,
)
from mlops_infra.common.json_types import Json
from mlops_infra.common.threads import in_background
from mlops_infra.errors import InfraError
from mlops_infra.pod.contract.endpoints import (
    ENDPOINT,
    HAS_RECORDS,
    SERVES,
    WATCHES,
    has_helper,
    records_folder,
    subdomain,
    watcher_name,
)
from mlops_infra.pod.contract.jobs import is_leaving
from mlops_infra.pod.contract.programs_release import is_endpoint_outdated
from mlops_infra.pod.contract.sleep import (
    ROUTER_LABELS,
    SleepState,
    is_language_model,
    needs_router,
    shared_subdomain,
    sleep_state,
    waking_of,
)
from mlops_infra.pod.serving.switching import STORED, VERSION, kept_templates
from mlops_infra.pod.serving.traffic import Ledger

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
    traffic: tuple[Traffic, ...] | None = None
    """That of the last hour, by version. It is None if it is not known."""
    probation: Probation | None = None
    candidate: Candidate | None = None
    failed_release: FailedRelease | None = None
    """It is known for as long as its Job is kept, which is a day."""
    sleep: SleepState = ""
    """It is empty if the endpoint never sleeps."""
    sleep_reason: str = ""
    """Why it is still waking, or cannot be woken."""
    shared_url: str = ""
    """The URL for all of the team's language models, if it is one and that exists."""

    @property
    def readiness(self) -> str:
        return self.sleep if self.sleep in ("asleep", "waking") else f"{self.ready}/{self.replicas}"

    @property
    def notices(self) -> list[str]:
        """What a person should know about it, apart from its replicas."""
        notices = [self.sleep_reason] if self.sleep_reason else []
        if held := self.candidate:
            notices.append(f"version {held.version} is held with {held.share}% of the requests")
        if self.probation and self.probation.reason:
            notices.append(self.probation.reason)
        if self.failed_release:
            notices.append(self.failed_release.notice)
        if self.traffic is None and not self.is_outdated:
            notices.append("its requests are not being counted or judged")
        return notices


@dataclass(frozen=True, slots=True)
class EndpointObjects:
    """What the platform has of one endpoint."""

    deployment: Json
    canaries: list[Json]
    ledger: Ledger | None
    failed_release: FailedRelease | None
    router: Json | None


def read_endpoints(session: Session, name: str = "") -> list[EndpointObjects]:
    """Returns those of all endpoints, or of the one with this name."""
    value = f"={name}" if name else ""
    watched = f" in ({name},{ROUTER_LABELS[WATCHES]})" if name else ""
    listed = in_background(lambda: session.items("deployments", f"{WATCHES}{watched}"))
    releases = in_background(lambda: own_jobs(session, f"{ENDPOINT}{value}"))
    by_endpoint = defaultdict[str, list[Json]](list)
    for deployment in session.items("deployments", f"{ENDPOINT}{value}"):
        by_endpoint[deployment["metadata"]["labels"][ENDPOINT]].append(deployment)
    watchers = {watcher["metadata"]["labels"][WATCHES]: watcher for watcher in listed.result()}
    failed = failed_releases(map(run_of, releases.result()))
    found = []
    for endpoint, deployments in sorted(by_endpoint.items()):
        for deployment in deployments:
            if deployment["metadata"]["name"].startswith("serve-"):
                canaries = [other for other in deployments if other is not deployment]
                ledger = ledger_of(watchers.get(endpoint))
                router = watchers.get(ROUTER_LABELS[WATCHES])
                found.append(EndpointObjects(deployment, canaries, ledger, failed.get(endpoint), router))
    return found


def list_endpoints(session: Session) -> list[Endpoint]:
    return [endpoint_of(session, objects) for objects in read_endpoints(session)]


def endpoint_named(session: Session, name: str) -> Endpoint:
    found = read_endpoints(session, name) if NAME.fullmatch(name) else []
    if not found:
        raise _no_endpoint(name)
    return endpoint_of(session, found[0])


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


def remove(session: Session, name: str, say: Callable[[str], None], *, keep_keys: bool = False) -> None:
    """Removes an endpoint. Its Deployment goes last, so that an interrupted removal can be repeated."""
    selected, was_released = f"{ENDPOINT}={name}", NAME.fullmatch(name) and stop_releases(session, name)
    # A first release cleans up when it is stopped, and an earlier removal may have left the keys.
    is_partly_gone = was_released or keys_secret(session, name) is not None
    if not is_partly_gone or session.api("GET", f"deployments/serve-{name}"):
        for template in kept_templates(deployment_named(session, name)):
            session.tracking.delete(template["metadata"]["annotations"][STORED])
    watcher = session.api("GET", f"deployments/{watcher_name(name)}")
    if watcher and WATCHES in watcher["metadata"].get("labels", {}):
        if HAS_RECORDS in watcher["metadata"].get("annotations", {}):
            say(f"the records in s3://{session.settings.bucket}/{records_folder(name)} stay until they expire")
        else:
            session.api("DELETE", f"deployments/{watcher_name(name)}")
    for kind in _KINDS:
        if kind == "secrets" and keep_keys:
            session.api("DELETE", kind, labelSelector=selected, fieldSelector=f"metadata.name!=serve-{name}")
        else:
            session.api("DELETE", kind, labelSelector=selected)
    _remove_unused_router(session)


def _remove_unused_router(session: Session) -> None:
    """Its keys stay for the next one. A release in progress may need it, and so may a rollback."""
    kept = (template for one in session.items("deployments", ENDPOINT) for template in kept_templates(one))
    if not any(map(needs_router, kept)) and all(run_of(job).has_ended for job in session.items("jobs", ENDPOINT)):
        for kind in ("ingresses", "services", "deployments"):
            session.api("DELETE", kind, labelSelector=f"{WATCHES}={ROUTER_LABELS[WATCHES]}")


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
        raise _no_endpoint(name)
    return dict(found)


def _no_endpoint(name: str) -> InfraError:
    return InfraError(f"There is no endpoint {name}", remedy="`mlops ps` lists the endpoints.")


def endpoint_of(session: Session, objects: EndpointObjects) -> Endpoint:
    deployment = objects.deployment
    metadata = deployment["spec"]["template"]["metadata"]
    name = metadata["labels"][ENDPOINT]
    candidate = next(filter(None, map(candidate_of, objects.canaries)), None)
    answering = [metadata["labels"][VERSION]]
    if candidate:
        answering.append(candidate.version)
    shared_url = session.login.mlflow_url.replace("//mlflow.", f"//{shared_subdomain(session.namespace)}.", 1)
    return Endpoint(
        name=name,
        url=url_of(session, name),
        version=metadata["labels"][VERSION],
        serves=metadata["annotations"][SERVES],
        ready=deployment["status"].get("readyReplicas", 0),
        replicas=deployment["spec"]["replicas"],
        is_outdated=is_endpoint_outdated(deployment),
        traffic=last_hour(objects.ledger, answering) if objects.ledger else None,
        probation=describe_probation(deployment, objects.ledger),
        candidate=candidate,
        sleep=sleep_state(deployment),
        sleep_reason=_sleep_reason(objects),
        shared_url=shared_url if objects.router and is_language_model(deployment["spec"]["template"]) else "",
        failed_release=objects.failed_release,
    )


def _sleep_reason(objects: EndpointObjects) -> str:
    if sleep_state(objects.deployment) not in ("asleep", "waking"):
        return ""
    if not (objects.router and objects.router["status"].get("readyReplicas")):
        return "nothing can wake it, because the team's router is not ready"
    waking = waking_of(objects.deployment)
    return waking.reason if waking else ""


def url_of(session: Session, name: str) -> str:
    """Returns an endpoint's address, which has the domain and the port of MLflow's."""
    return session.login.mlflow_url.replace("//mlflow.", f"//{subdomain(name, session.login.team)}.", 1)
