"""Counts the events of the cluster for Prometheus. The argument is the port.

The metric has the name that kube-state-metrics gives it in releases that can count events.
"""

from __future__ import annotations

import json
import sys
import time
from collections import Counter
from contextlib import AbstractContextManager
from urllib.parse import urlencode

from urllib3 import BaseHTTPResponse

from mlops_infra.common.json_types import Json
from mlops_infra.pod.common.api import Api
from mlops_infra.pod.common.metrics import MetricsServer, UnavailableError, as_text, escaped
from mlops_infra.pod.common.sigterm import exit_at_sigterm

METRIC = "kube_customresource_event_count"
WATCH_SECONDS = 600
Counts = dict[str, tuple[str, int]]
"""For the uid of each event, this has its labels and how often it was reported."""


def get(query: Json) -> AbstractContextManager[BaseHTTPResponse]:
    return Api().stream(f"/api/v1/events?{urlencode(query)}", timeout=WATCH_SECONDS + 30)


def note(counts: Counts, event: Json) -> None:
    labels = {
        "namespace": event["metadata"].get("namespace"),
        "type": event.get("type"),
        "reason": event.get("reason"),
        "kind": event.get("involvedObject", {}).get("kind"),
    }
    text = ",".join(f'{name}="{escaped(value or "")}"' for name, value in labels.items())
    counts[event["metadata"]["uid"]] = text, (event.get("series") or event).get("count") or 1


class Events:
    """The events that the API has. `counts` is None while they cannot be read."""

    counts: Counts | None = None

    def follow(self) -> None:
        """Lists all events, then applies their changes until the API ends the watch."""
        counts: Counts = {}
        listed: dict[str, str] = {}
        while not listed or listed.get("continue"):
            with get({"limit": 500, "continue": listed.get("continue", "")}) as answer:
                page = json.load(answer)
            listed = page["metadata"]
            for event in page["items"]:
                note(counts, event)
        self.counts = counts
        with get({"watch": 1, "resourceVersion": listed["resourceVersion"], "timeoutSeconds": WATCH_SECONDS}) as answer:
            for change in map(json.loads, answer):
                if change["type"] == "DELETED":
                    counts.pop(change["object"]["metadata"]["uid"], None)
                elif change["type"] in ("ADDED", "MODIFIED"):
                    note(counts, change["object"])

    def page(self, path: str) -> str:
        """Returns the metrics. Any other path than /metrics is a probe, and gets an empty page."""
        if path != "/metrics":
            return ""
        counts = self.counts
        if counts is None:
            raise UnavailableError
        sums: Counter[str] = Counter()
        for labels, count in counts.copy().values():
            sums[f"{METRIC}{{{labels}}}"] += count
        return f"# TYPE {METRIC} gauge\n{as_text(sums)}"


def main() -> None:
    exit_at_sigterm()
    events = Events()
    MetricsServer(int(sys.argv[1]), events.page).serve_in_background()
    while True:
        try:
            events.follow()
        except (OSError, ValueError) as error:
            events.counts = None
            sys.stderr.write(f"cannot read the events, trying again: {error!r}\n")
        time.sleep(3)


if __name__ == "__main__":
    main()
