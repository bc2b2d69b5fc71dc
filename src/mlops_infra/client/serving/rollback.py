"""`mlops rollback`: serves another version that an endpoint keeps."""

from __future__ import annotations

import json
import time
from collections.abc import Callable, Mapping

from mlops_infra.client.base.session import Session
from mlops_infra.client.serving.endpoints import (
    Endpoint,
    deployment_named,
    endpoint_named,
    releases_under_way,
    stop_releases,
)
from mlops_infra.client.serving.kept_options import Earlier
from mlops_infra.client.serving.serving_objects import Serving
from mlops_infra.common.json_types import Json
from mlops_infra.errors import InfraError, UsageError
from mlops_infra.pod.contract.endpoints import ENDPOINT, SERVES, THIRD, has_helper, is_recreating, is_rolled_out
from mlops_infra.pod.contract.keys import DEFAULT_ENTRY, caller_of
from mlops_infra.pod.contract.sleep import sleep_after, sleep_state
from mlops_infra.pod.serving.content import ROLLED_BACK_TO, Content, changed_data, withdrawing, withdrawn_from
from mlops_infra.pod.serving.probation import last_passed
from mlops_infra.pod.serving.rejections import is_rejected
from mlops_infra.pod.serving.switching import (
    INGRESS_DELAY,
    adjust,
    annotating,
    conclude,
    exclude_each_other,
    kept_templates,
    previous_of,
    rescale,
    switch,
    version_of,
)


class BecomesPublicError(UsageError):
    """A rollback to `version` would stop checking the callers' keys."""

    def __init__(self, brief: str, version: str, *, remedy: str) -> None:
        super().__init__(brief, remedy=remedy)
        self.version = version


def roll_back(
    session: Session, name: str, say: Callable[[str], None], to: str = "", *, public: bool = False
) -> Endpoint:
    """Serves the version from before the last release, or from before the one under way. A repetition only waits."""
    path, deployment = f"deployments/serve-{name}", deployment_named(session, name)
    target = to or _way_back(session, deployment, say)
    template = _template_of(deployment, target)
    _refuse_lost_keys(session, template)
    _check_changes(session, deployment, template, say, public=public)
    withdrawn = [*withdrawn_from(deployment), *_answering(session, name)]
    withdrawn = [content.withdrawn_for(Content.of(template)) for content in withdrawn if content.version != target]
    # This comes first, so that a repetition after an interruption has the same target.
    session.api("PATCH", path, [annotating(ROLLED_BACK_TO, target), withdrawing(withdrawn, target)])
    for release in releases_under_way(session, name):
        say(f"ending the release {release.id}")
    stop_releases(session, name)
    deployment = deployment_named(session, name)
    if version_of(present := deployment["spec"]["template"]) != target:
        template = _template_of(deployment, target)
        if replaces := exclude_each_other(present, template) and deployment["spec"]["replicas"] > 0:
            say(f"{name} will not answer between this version's end and the earlier one's start")
        if sleep_state(deployment) in ("asleep", "waking") and not sleep_after(template):
            say("the earlier version never sleeps, so it starts now and holds its GPUs, even if a run has to wait")
        steps = switch(template, present, replaces=replaces)
        if (previous := previous_of(deployment)) and version_of(previous) != target:
            steps.append(annotating(THIRD, json.dumps(previous)))
        deployment = session.api("PATCH", path, steps)
    if is_recreating(deployment):
        adjust(session.api, deployment)
    else:
        rescale(session.api, deployment)
    deployment = deployment_named(session, name)
    say(f"waiting until all replicas serve version {target} ({_serves(template)})")
    while not is_rolled_out(deployment):
        time.sleep(1)
        deployment = deployment_named(session, name)
        reasons = [condition["reason"] for condition in deployment["status"].get("conditions", ())]
        if "ProgressDeadlineExceeded" in reasons:
            raise InfraError(f"The earlier version of {name} did not become ready", remedy=f"mlops logs {name}")
    conclude(session.api, deployment)
    time.sleep(INGRESS_DELAY)  # Until then the withdrawn version may still get a request.
    return endpoint_named(session, name)


def why_not_automatically(served: Earlier, new: Serving, values: Mapping[str, str]) -> str:
    """Returns the harm of an automatic rollback from a new version, if it has any. `values` are its variables."""
    if served.values.get("public") and not new.is_public:
        return "let callers in without a key"
    if any(values.get(name) != value for name, value in served.credentials().items()):
        return "bring back a replaced secret"
    if new.replaces:
        return "pause the endpoint"
    if new.allows_different or new.allows_slower or new.repeats:
        return "undo an accepted change"
    if served.values.get("record") and not new.recording:
        return "record requests again"
    return ""


def _answering(session: Session, name: str) -> list[Content]:
    """Returns the served version, and that of a canary."""
    return [Content.of(found["spec"]["template"]) for found in session.items("deployments", f"{ENDPOINT}={name}")]


def _check_changes(
    session: Session, deployment: Json, target: Json, say: Callable[[str], None], *, public: bool
) -> None:
    """Says what a rollback changes. Raises BecomesPublicError."""
    present = deployment["spec"]["template"]
    name = present["metadata"]["labels"][ENDPOINT]
    version = version_of(target)
    now = Earlier(session, deployment)
    wanted = Earlier(session, deployment | {"spec": {"template": target}}).values
    if wanted.get("public") and not (now.values.get("public") or public):
        brief = f"Version {version} is public, so anybody could call {name} without a key"
        raise BecomesPublicError(brief, version, remedy=f"mlops rollback {name} --to {version} --public")
    if changes := now.changes_to(wanted):
        say(f"this changes: {changes}")
    if _serves(present).startswith("models:") and _serves(present) != _serves(target):
        say(f"no alias in MLflow is moved. While one names {_serves(present)}, releasing it again is refused")
    for url in changed_data(present, target):
        say(
            f"warning: the objects of {url} have changed since version {version} was released. A rollback does not "
            "restore them, so its replicas get today's. Put the earlier ones back, and give new data a new address."
        )


def _way_back(session: Session, deployment: Json, say: Callable[[str], None]) -> str:
    """Returns the version that a rollback serves."""
    name = deployment["metadata"]["labels"][ENDPOINT]
    present = version_of(deployment["spec"]["template"])
    previous = previous_of(deployment)
    under_way = [run.id for run in releases_under_way(session, name)]
    if under_way and present not in under_way:
        return present
    passed = last_passed(deployment, present)
    has_other_passed = passed in map(version_of, kept_templates(deployment)[2:])
    is_rolled_back = deployment["metadata"]["annotations"].get(ROLLED_BACK_TO) == present
    if is_rejected(deployment["spec"]["template"], deployment) and previous and not is_rejected(previous, deployment):
        # What was rolled back before it failed its probation was only a canary.
        return version_of(previous)
    if previous and has_other_passed and is_rejected(previous, deployment) and not is_rolled_back:
        say(f"the previous version, {version_of(previous)}, has failed its probation")
        return passed
    if has_other_passed:
        say(f"for the last version that has passed its probation: mlops rollback {name} --to {passed}")
    if is_rolled_back:
        say(f"{name} was rolled back already")
        if previous:
            command = f"mlops rollback {name} --to {version_of(previous)}"
            which = "the other kept version"
            if is_rejected(previous, deployment):
                which = "the version that has failed its probation"
            say(f"to serve {which} ({_serves(previous)}): {command}")
        return present
    if not previous:
        raise InfraError(f"{name} has no earlier version", remedy=f"`mlops stop {name}` ends the endpoint.")
    return version_of(previous)


def _template_of(deployment: Json, version: str) -> Json:
    templates = {version_of(template): template for template in kept_templates(deployment)}
    if version not in templates:
        kept = ", ".join(f"{id_} ({_serves(template)})" for id_, template in templates.items())
        raise InfraError(f"The version {version} is not kept", remedy=f"Give --to one of {kept}. The first serves now.")
    return templates[version]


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
