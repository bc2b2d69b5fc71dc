"""Prints the events of the cluster, so that they are collected like any log. The API keeps them for one hour."""

import json

from mlops_infra.addons.logging.programs.output import say
from mlops_infra.common.json_types import Json
from mlops_infra.pod.common.api import Api


class Events:
    """The events from the start of the sidecar on."""

    version = ""

    def watch(self) -> None:
        """Prints new events for a minute. The first call only learns where they begin."""
        query = "limit=1"
        if self.version:
            query = f"watch=1&allowWatchBookmarks=1&timeoutSeconds=60&resourceVersion={self.version}"
        with Api().stream(f"/api/v1/events?{query}", timeout=90) as answer:
            for change in map(json.loads, answer):
                event = change.get("object", change)
                # The error of a version that is too old has none: the next call starts anew.
                self.version = event["metadata"].get("resourceVersion", "")
                if change.get("type") in ("ADDED", "MODIFIED"):
                    say(line_of(event))


def line_of(event: Json) -> str:
    subject = event["involvedObject"]
    name = "/".join(subject[part] for part in ("namespace", "name") if part in subject)
    return f"event {event.get('type')} {event.get('reason')} {subject.get('kind')} {name}: {event.get('message', '')}"
