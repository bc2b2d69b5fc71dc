"""The pod that calls a team's webhooks. It is in the team's namespace, and so reaches only what the team's pods reach.

Its arguments are the revision of the webhooks, and their names.
"""

from __future__ import annotations

import json
import os
import sys
import time
from collections.abc import Mapping
from dataclasses import asdict
from pathlib import Path
from urllib.parse import urlsplit

from mlops_infra.common.tls import client_context
from mlops_infra.pod.common.api import Api
from mlops_infra.pod.common.background import repeat_in_background
from mlops_infra.pod.common.connections import Connections
from mlops_infra.pod.common.metrics import MetricsServer, UnavailableError, as_text
from mlops_infra.pod.common.sigterm import exit_at_sigterm
from mlops_infra.pod.common.text import say
from mlops_infra.pod.contract.endpoints import ENDPOINT
from mlops_infra.pod.contract.jobs import STARTS
from mlops_infra.pod.contract.names import METRICS_PORT
from mlops_infra.pod.contract.sleep import ROUTER
from mlops_infra.pod.contract.team_values import (
    DELIVERIES,
    NOTIFIER,
    TEST_PREFIX,
    WEBHOOKS_FOLDER,
    Delivery,
    StoredValue,
    deliveries_of,
)
from mlops_infra.pod.notifying import events
from mlops_infra.pod.notifying.events import Event

DOWN_AFTER = 120
"""The seconds without a ready replica after which an endpoint counts as down. A restart takes less."""
_PAUSE = 2
_LISTED_EVERY = 10
_RETRIED_AFTER = 60
_LONGEST_CALL = 10
_LONGEST_BLINDNESS = 120
_PATH = f"deployments/{NOTIFIER}"


class Notifier:
    """What each webhook has been told is in the notifier's own Deployment, so a later pod goes on from there."""

    def __init__(self, api: Api, revision: str, urls: Mapping[str, str]) -> None:
        self._api = api
        self._revision = revision
        self._urls = urls
        self._connections = Connections(client_context(), uses_proxy=True, follows_redirects=False)
        self._events: list[Event] = []
        self._unready_since: dict[str, float] = {}
        self._is_ready: dict[str, bool] = {}
        """By endpoint, whether it has a ready replica."""
        self._list_after = 0.0
        self._retry_after = dict.fromkeys(urls, 0.0)
        self._last_look: float | None = None
        self._failing = 0

    def look(self, now: float) -> None:
        """Raises RequestError. An event is sent again if the API has not taken the note of its delivery."""
        if now >= self._list_after:
            self._find_events(now)
            self._list_after = now + _LISTED_EVERY
        own = self._api("GET", _PATH)
        if own is None:
            return
        annotations = own["metadata"].get("annotations", {})
        noted = deliveries_of(own)
        # A new webhook gets nothing that has happened before it was set.
        deliveries = {name: noted.get(name) or Delivery([event.key for event in self._events]) for name in self._urls}
        for name, delivery in deliveries.items():
            self._test(name, delivery, annotations.get(TEST_PREFIX + name, ""))
            if now >= self._retry_after[name] and not self._tell(name, delivery, now):
                self._retry_after[name] = now + _RETRIED_AFTER
        text = json.dumps({name: asdict(delivery) for name, delivery in deliveries.items()})
        if text != annotations.get(DELIVERIES):
            self._api("PATCH", _PATH, {"metadata": {"annotations": {DELIVERIES: text}}})
        self._failing = sum(bool(delivery.problem) for delivery in deliveries.values())
        self._last_look = time.monotonic()

    def page_at(self, _path: str) -> str:
        """Returns the metrics. Raises UnavailableError while its looks fail, which makes the pod unready."""
        if self._last_look is None or time.monotonic() - self._last_look > _LONGEST_BLINDNESS:
            raise UnavailableError("It cannot look at the namespace. Its log says why.")
        return as_text({"failing": self._failing}, "mlops_webhooks_")

    def _find_events(self, now: float) -> None:
        starters = self._api("GET", "jobs", labelSelector=STARTS)["items"]
        releases = self._api("GET", "jobs", labelSelector=ENDPOINT)["items"]
        listed = self._api("GET", "deployments", labelSelector=ENDPOINT)["items"]
        deployments = [one for one in listed if one["metadata"]["name"].startswith("serve-")]
        self._events = [
            *events.failed_schedules(starters),
            *events.rejected_releases(releases, deployments),
            *events.failed_probations(deployments),
        ]
        router = self._api("GET", f"deployments/{ROUTER}")
        unready = events.unready_endpoints(releases, deployments, router)
        self._unready_since = {name: self._unready_since.get(name, now) for name in unready}
        self._is_ready = {one["metadata"]["labels"][ENDPOINT]: events.answers(one, router) for one in deployments}

    def _test(self, name: str, delivery: Delivery, request: str) -> None:
        # A pod that is being replaced may have another URL.
        if request == delivery.tested or not request.startswith(f"{self._revision} "):
            return
        _, id_, person = request.split(" ", 2)
        text = "this is a test. Failed schedules, rejected releases, rollbacks and outages of endpoints are told here."
        self._call(name, delivery, Event("test", name, id_, text, f"{person} has asked for it"))
        delivery.tested = request

    def _tell(self, name: str, delivery: Delivery, now: float) -> bool:
        """Sends what a webhook has not got yet. Returns False if a call has failed."""
        visible = {event.key for event in (*self._events, *map(events.down, self._is_ready))}
        delivery.told = [key for key in delivery.told if key in visible]
        outages = [events.down(one) for one, since in self._unready_since.items() if now - since >= DOWN_AFTER]
        for event in (*self._events, *outages):
            if event.key not in delivery.told:
                if not self._call(name, delivery, event):
                    return False
                delivery.told.append(event.key)
        for endpoint, is_ready in self._is_ready.items():
            if is_ready and events.down(endpoint).key in delivery.told:
                if not self._call(name, delivery, events.up_again(endpoint)):
                    return False
                delivery.told.remove(events.down(endpoint).key)
        return True

    def _call(self, name: str, delivery: Delivery, event: Event) -> bool:
        """Returns whether the webhook has taken the event. The URL is a secret, so only its host is noted."""
        url = self._urls[name]
        # Some receivers refuse a body with other fields.
        body = json.dumps({"text": event.message(self._api.namespace)}).encode()
        headers = {"Content-Type": "application/json", "Mlops-Event": event.key}
        try:
            with self._connections.open("POST", url, body, headers, _LONGEST_CALL):
                delivery.problem = ""
        except OSError as error:
            delivery.problem = f"{urlsplit(url).hostname}: {str(error)[:200]}"
        say(f"{event.key} to {name}: {delivery.problem or 'sent'}")
        return not delivery.problem


def main(revision: str, *names: str) -> None:
    exit_at_sigterm()
    files = [Path(WEBHOOKS_FOLDER, name) for name in names]
    urls = {file.name: StoredValue.from_json(file.read_bytes()).value for file in files if file.exists()}
    notifier = Notifier(Api(os.environ["NAMESPACE"]), revision, urls)
    repeat_in_background(lambda: notifier.look(time.time()), say, seconds=_PAUSE, seconds_after_failure=_LISTED_EVERY)
    MetricsServer(METRICS_PORT, notifier.page_at).serve_forever()


if __name__ == "__main__":
    main(*sys.argv[1:])
