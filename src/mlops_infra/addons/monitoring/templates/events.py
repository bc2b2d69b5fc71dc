"""Counts the events of the cluster for Prometheus, with Python's standard library only. Written by mlops-infra.

The metric has the name that kube-state-metrics gives it in releases that can count events.
"""

from __future__ import annotations

import json
import os
import signal
import ssl
import sys
import threading
import time
from collections import Counter
from http.client import HTTPException, HTTPResponse, HTTPSConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

ACCOUNT = Path("/var/run/secrets/kubernetes.io/serviceaccount")
METRIC = "kube_customresource_event_count"
WATCH_SECONDS = 600
Counts = dict[str, tuple[str, int]]
"""By the uid of an event: its labels, and how often it was reported."""


def get(query: dict[str, Any]) -> HTTPResponse:
    context = ssl.create_default_context(cafile=ACCOUNT / "ca.crt")
    # Python 3.13 would refuse a cluster's CA without the optional extensions.
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    link = HTTPSConnection(os.environ["KUBERNETES_SERVICE_HOST"], 443, timeout=WATCH_SECONDS + 30, context=context)
    login = {"Authorization": f"Bearer {(ACCOUNT / 'token').read_text()}", "Connection": "close"}
    link.request("GET", f"/api/v1/events?{urlencode(query)}", headers=login)
    answer = link.getresponse()
    if answer.status != 200:
        raise OSError(f"the API responds with {answer.status}")
    return answer


def note(counts: Counts, event: dict[str, Any]) -> None:
    labels = {
        "namespace": event["metadata"].get("namespace"),
        "type": event.get("type"),
        "reason": event.get("reason"),
        "kind": event.get("involvedObject", {}).get("kind"),
    }
    text = ",".join(f'{name}="{escaped(value or "")}"' for name, value in labels.items())
    counts[event["metadata"]["uid"]] = text, (event.get("series") or event).get("count") or 1


def escaped(value: str) -> str:
    return value.replace("\\", "\\\\").replace('"', '\\"').replace("\n", "\\n")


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

    def metrics(self) -> str | None:
        if (counts := self.counts) is None:
            return None
        sums: Counter[str] = Counter()
        for labels, count in counts.copy().values():
            sums[labels] += count
        return f"# TYPE {METRIC} gauge\n" + "".join(f"{METRIC}{{{labels}}} {n}\n" for labels, n in sums.items())


def main() -> None:
    # The first process of a container has no default handler.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    events = Events()

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            text = events.metrics() if self.path == "/metrics" else ""
            self.send_response(503 if text is None else 200)
            self.send_header("Content-Type", "text/plain; version=0.0.4")
            self.end_headers()
            self.wfile.write((text or "").encode())

        def log_message(self, *_: Any) -> None:
            pass

    server = ThreadingHTTPServer(("", int(sys.argv[1])), Handler)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    while True:
        try:
            events.follow()
        except (OSError, HTTPException, ValueError) as error:
            events.counts = None
            sys.stderr.write(f"cannot read the events, trying again: {error!r}\n")
        time.sleep(3)


if __name__ == "__main__":
    main()
