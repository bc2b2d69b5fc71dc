"""The webhooks of a team, and the Deployment that calls them, whose program is `pod.notifier`."""

from __future__ import annotations

import re
import secrets
from collections.abc import Callable
from dataclasses import dataclass
from urllib.parse import urlsplit

from mlops_infra.client.base.run_options import check_type
from mlops_infra.client.base.session import ExistsError, Session
from mlops_infra.client.base.team_values import read_values, remove_value, store_value
from mlops_infra.client.runs.schedules import store_programs
from mlops_infra.client.serving.watcher_object import watching_deployment
from mlops_infra.common.json_types import Json
from mlops_infra.common.waiting import attempts
from mlops_infra.errors import InfraError, UsageError
from mlops_infra.pod.contract.endpoints import WATCHES, why_unscheduled
from mlops_infra.pod.contract.programs_release import has_later_programs
from mlops_infra.pod.contract.settings import Settings
from mlops_infra.pod.contract.team_values import (
    NOTIFIER,
    TEST_PREFIX,
    WEBHOOKS,
    WEBHOOKS_FOLDER,
    Delivery,
    deliveries_of,
    values_in,
)
from mlops_infra.pod.jobs.objects import container, own_program

_NAME = re.compile(r"[a-z0-9]([a-z0-9-]{0,40}[a-z0-9])?")
_WATCHED = "NAMESPACE"
"""The notifier's value of the label of watchers, which the platform restarts and frees alike. No endpoint has it."""
_LONGEST_TEST = 120


@dataclass(frozen=True, slots=True)
class Webhook:
    """A webhook, with only the host of its URL. `problem` says why it is not being told, if it is not."""

    name: str
    host: str
    person: str
    time: str
    problem: str


def check_name(name: str) -> None:
    """Raises UsageError, without showing the text, which may be the URL."""
    if not (isinstance(name, str) and _NAME.fullmatch(name)):
        remedy = "Give up to 42 of a-z, 0-9 and `-`. The URL is asked for, or read from standard input."
        raise UsageError("This is not the name of a webhook", remedy=remedy)


def list_webhooks(session: Session) -> list[Webhook]:
    notifier = session.api("GET", f"deployments/{NOTIFIER}")
    webhooks = []
    for name, stored in read_values(session, WEBHOOKS).items():
        problem = f"the pod that calls it is not ready; `mlops webhook test {name}` says why"
        if notifier and notifier["status"].get("readyReplicas"):
            problem = deliveries_of(notifier).get(name, Delivery()).problem
        webhooks.append(Webhook(name, urlsplit(stored.value).hostname or "", stored.person, stored.time, problem))
    return webhooks


def set_webhook(session: Session, name: str, url: str, say: Callable[[str], None]) -> None:
    """Stores a webhook, and tests it. Raises InfraError if the test fails; it stays stored."""
    check_name(name)
    check_type("url", url, str, "a string")
    _check_url(url.strip())
    session.refuse_old_platform()
    if earlier := read_values(session, WEBHOOKS).get(name):
        say(f"this replaces the URL that {earlier.person} set on {earlier.time[:10]}")
    store_value(session, WEBHOOKS, name, url.strip())
    send_test(session, name, say)


def send_test(session: Session, name: str, say: Callable[[str], None]) -> None:
    """Has the notifier call a webhook, as it would for an event. Raises InfraError unless that works."""
    _refuse_unknown(session, name)
    revision = _apply_notifier(session)
    request = f"{revision} {secrets.token_hex(4)} {session.login.person}"
    session.api("PATCH", f"deployments/{NOTIFIER}", {"metadata": {"annotations": {TEST_PREFIX + name: request}}})
    say("sending a test message from the platform")
    for _ in attempts(_LONGEST_TEST, 0.5):
        notifier = session.api("GET", f"deployments/{NOTIFIER}")
        if notifier is None:
            raise InfraError(f"The webhook {name} was removed meanwhile")
        delivery = deliveries_of(notifier).get(name, Delivery())
        if delivery.tested != request:
            continue
        if delivery.problem:
            remedy = f"It stays stored. Correct its URL with `mlops webhook set {name}`, or remove it."
            raise InfraError(f"The webhook {name} has not taken the test: {delivery.problem}", remedy=remedy)
        return
    raise InfraError(
        f"The pod that calls the webhooks has not answered within {_LONGEST_TEST} s",
        details=why_unscheduled(session.items("pods", f"{WATCHES}={_WATCHED}")),
        remedy=f"Try `mlops webhook test {name}` again, or ask your administrator to run `mlops-infra doctor`.",
    )


def remove_webhook(session: Session, name: str) -> None:
    _refuse_unknown(session, name)
    remove_value(session, WEBHOOKS, name)
    if read_values(session, WEBHOOKS):
        _apply_notifier(session)
        session.api("PATCH", f"deployments/{NOTIFIER}", {"metadata": {"annotations": {TEST_PREFIX + name: None}}})
    else:
        session.api("DELETE", f"deployments/{NOTIFIER}")


def renew_notifier(session: Session) -> None:
    """Gives the notifier this release's programs and the platform's present settings, unless it has later ones."""
    notifier = session.api("GET", f"deployments/{NOTIFIER}")
    if notifier and not has_later_programs(notifier["spec"]["template"]):
        _apply_notifier(session)


def _refuse_unknown(session: Session, name: str) -> None:
    check_name(name)
    if name not in read_values(session, WEBHOOKS):
        raise InfraError(f"There is no webhook {name}", remedy="mlops webhook list")


def _check_url(url: str) -> None:
    refusal = UsageError("The webhook's URL is not valid", remedy="It looks like https://hooks.slack.com/services/…")
    try:
        parts = urlsplit(url)
        has_host = bool(parts.hostname) and parts.port != 0
    except ValueError:
        raise refusal from None
    if parts.scheme not in ("http", "https") or not has_host or not re.fullmatch(r"[!-~]+", url):
        raise refusal
    if parts.username is not None:
        raise UsageError(
            "A webhook's URL cannot have a user and a password", remedy="Use one with a token in its path."
        )


def _apply_notifier(session: Session) -> str:
    """Gives the notifier the present webhooks and programs. Returns the revision of the webhooks."""
    secret = session.api("GET", f"secrets/{WEBHOOKS}")
    revision = str(secret["metadata"]["resourceVersion"])
    wanted = notifier_of(session.settings, revision, list(values_in(secret)))
    store_programs(session)
    try:
        session.api("POST", "deployments", wanted)
    except ExistsError:
        steps = [{"op": "replace", "path": "/spec/template", "value": wanted["spec"]["template"]}]
        session.api("PATCH", f"deployments/{NOTIFIER}", steps)
    return revision


def notifier_of(settings: Settings, revision: str, names: list[str]) -> Json:
    """A new revision starts a new pod, because a running one would get the changed Secret only after a minute."""
    command = own_program("notifier", revision, *names)
    notifier = container("notifier", settings.image, command, settings.variables, NAMESPACE="metadata.namespace")
    notifier["volumeMounts"].append({"name": "webhooks", "mountPath": WEBHOOKS_FOLDER})
    deployment = watching_deployment(NOTIFIER, _WATCHED, notifier, settings)
    deployment["spec"]["template"]["spec"]["volumes"].append({"name": "webhooks", "secret": {"secretName": WEBHOOKS}})
    return deployment
