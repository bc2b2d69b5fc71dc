"""Replaces the replicas of an endpoint by ones with this release's programs. Its versions stay as they are."""

from __future__ import annotations

import json
import time
from collections.abc import Callable

from mlops_infra.client.base.failures import explaining
from mlops_infra.client.base.session import Session
from mlops_infra.client.runs.schedules import store_programs
from mlops_infra.client.serving.endpoints import deployment_named, releases_under_way
from mlops_infra.client.serving.renewed_template import renewed_template
from mlops_infra.client.serving.router_object import start_router
from mlops_infra.client.serving.watcher_object import watcher_of
from mlops_infra.common.json_types import Json
from mlops_infra.errors import InfraError
from mlops_infra.pod.common.api import unchanged_since
from mlops_infra.pod.contract.endpoints import RECREATE, ROLLING, is_rolled_out, why_unscheduled
from mlops_infra.pod.contract.jobs import conditions, is_leaving
from mlops_infra.pod.contract.programs_release import RENEWING, has_older_programs, is_endpoint_outdated
from mlops_infra.pod.contract.sleep import needs_router, sleep_state
from mlops_infra.pod.serving.replicas import ready_among, why_broken
from mlops_infra.pod.serving.switching import annotating, start_watcher, version_of

_BEFORE = "mlops/before-renewal"
"""The annotation of a Deployment with its earlier pod template, until the renewal has ended."""
_PAUSE = 2
_LONGEST_WAIT_FOR_ROOM = 180
"""A team gets its guaranteed GPUs back within two minutes."""


class _NotStartedError(InfraError):
    """The renewed replicas do not start."""


@explaining()
def renew_endpoint(session: Session, name: str, say: Callable[[str], None], *, replaces: bool) -> None:
    """Raises InfraError. If the new replicas do not start, the endpoint gets its earlier programs back."""
    deployment = deployment_named(session, name)
    if not is_endpoint_outdated(deployment):
        return
    old = deployment["spec"]["template"]
    version = version_of(old)
    if has_older_programs(old):
        new = renewed_template(session, deployment, say)
    else:
        # After an interrupted renewal only the wait is left.
        new = old
        if noted := deployment["metadata"]["annotations"].get(_BEFORE):
            old = json.loads(noted)
    if others := releases_under_way(session, name):
        raise InfraError(f"{others[0].person} is releasing {name}", remedy=f"Wait for it: mlops logs -f {others[0].id}")
    store_programs(session)
    start_watcher(session.api, watcher_of(name, session.settings, has_records=False))
    if needs_router(new):
        start_router(session)
    if sleep_state(deployment) == "asleep":
        say(f"{name} sleeps, so its next request is the first to start a renewed replica")
    elif replaces:
        say(f"{name} will not answer between the end of its replicas and the start of the new ones")
    steps = [*_change(deployment, new, replaces=replaces), annotating(_BEFORE, json.dumps(old))]
    session.api("PATCH", f"deployments/serve-{name}", steps)
    say(f"waiting until all replicas of {name} are renewed")
    try:
        _wait(session, name, version, replaces=replaces)
    except _NotStartedError:
        if new != old:
            say(f"the renewal has failed: {name} gets its earlier programs back")
            _undo(session, name, old, say, replaces=replaces)
        raise
    _conclude(session, name)


def _conclude(session: Session, name: str) -> None:
    changes = {"metadata": {"annotations": {RENEWING: None, _BEFORE: None}}, "spec": {"strategy": ROLLING}}
    session.api("PATCH", f"deployments/serve-{name}", changes)


def _undo(session: Session, name: str, old: Json, say: Callable[[str], None], *, replaces: bool) -> None:
    deployment = _serving(session, name, version_of(old))
    session.api("PATCH", f"deployments/serve-{name}", _change(deployment, old, replaces=replaces))
    for _ in range(0, deployment["spec"]["progressDeadlineSeconds"], _PAUSE):
        if is_rolled_out(_serving(session, name, version_of(old))):
            _conclude(session, name)
            return
        time.sleep(_PAUSE)
    say(f"not all replicas with the earlier programs are ready either: mlops logs {name}")


def _change(deployment: Json, template: Json, *, replaces: bool) -> list[Json]:
    return [
        unchanged_since(deployment),
        {"op": "replace", "path": "/spec/template", "value": template},
        {"op": "replace", "path": "/spec/strategy", "value": RECREATE if replaces else ROLLING},
        annotating(RENEWING, version_of(template)),
    ]


def _serving(session: Session, name: str, version: str) -> Json:
    """Returns the Deployment. Raises InfraError if it no longer has this version."""
    deployment: Json | None = session.api("GET", f"deployments/serve-{name}")
    if deployment is None or version_of(deployment["spec"]["template"]) != version:
        raise InfraError(f"{name} was released, rolled back or stopped meanwhile", remedy="mlops ps")
    return deployment


def _wait(session: Session, name: str, version: str, *, replaces: bool) -> None:
    most_ready = 0
    without_progress = 0
    without_room = 0
    again = f"Try again, or release it from its project or model: mlops serve --name {name} --keep …"
    while not is_rolled_out(deployment := _serving(session, name, version)):
        pods = session.items("pods", f"app.kubernetes.io/name=serve-{name}")
        new = [pod for pod in pods if not has_older_programs(pod) and not is_leaving(pod)]
        if why := why_broken(new):
            raise _NotStartedError(f"A renewed replica of {name} has failed: {why}", remedy=again)
        obstacle = why_unscheduled(new) or conditions(deployment).get("ReplicaFailure", {}).get("message", "")
        # A replica that ends holds its room until it has answered its requests.
        without_room = without_room + _PAUSE if obstacle and not any(map(is_leaving, pods)) else 0
        if without_room > _LONGEST_WAIT_FOR_ROOM and not replaces:
            remedy = f"If it may pause: mlops renew {name} --replace"
            raise _NotStartedError(f"There is no room for another replica of {name}", details=obstacle, remedy=remedy)
        without_progress = 0 if ready_among(new) > most_ready else without_progress + _PAUSE
        most_ready = max(most_ready, ready_among(new))
        if without_progress > (limit := deployment["spec"]["progressDeadlineSeconds"]):
            brief = f"A renewed replica of {name} was not ready in {limit} s"
            raise _NotStartedError(brief, details=obstacle, remedy=again)
        time.sleep(_PAUSE)
    if has_older_programs(deployment["spec"]["template"]):
        raise InfraError(f"Somebody has given {name} its earlier programs back", remedy=f"mlops renew {name}")
