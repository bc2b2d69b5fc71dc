"""Serves the same /health and /metrics for every store, and takes the new lines for OpenSearch and Elasticsearch."""

import json
import re
from collections.abc import Mapping
from http.client import HTTPException
from typing import ClassVar

from mlops_infra.addons.logging.programs.search import Search
from mlops_infra.addons.logging.programs.senders import SENDERS
from mlops_infra.addons.logging.programs.store import COUNTS, Store
from mlops_infra.pod.common.metrics import MetricsHandler, MetricsServer, UnavailableError, as_text

MOST_BYTES = 64 * 2**20


class Server(MetricsServer):
    request_queue_size = 256

    def __init__(self, port: int, store: Store) -> None:
        super().__init__(port, self.page, Handler)
        self.store = store
        self.counted: list[str] = []

    def count(self) -> None:
        """Counts lines apart from scrapes: every pod can ask for /metrics, and this reads five minutes of logs."""
        found = []
        try:
            for kind, count in COUNTS.items():
                for values, lines in self.store.groups(count):
                    plain = (re.sub(r'[^ -~]|["\\]', "?", value) for value in values)
                    labels = "".join(f',{name}="{value}"' for name, value in zip(count.labels, plain, strict=True))
                    found.append(f'log_lines_5m{{kind="{kind}"{labels}}} {lines}\n')
        finally:
            self.counted = found

    def page(self, path: str) -> str:
        try:
            self.store.check()
            if path != "/metrics":
                return "ok\n"
            state = self.store.state() | {"volume_bytes": self.store.settings["volume"]}
        except (OSError, HTTPException) as error:
            raise UnavailableError(str(error)) from None
        return as_text(state, "log_store_") + "".join(self.counted)


class Handler(MetricsHandler):
    server: Server
    timeout = 60
    # Elasticsearch's client, which Fluentd uses, refuses a first answer without it.
    more_headers: ClassVar[Mapping[str, str]] = {"X-Elastic-Product": "Elasticsearch"}

    def do_POST(self) -> None:
        store, (path, _, query) = self.server.store, self.path.partition("?")
        # vmauth, in the same pod, has checked the password.
        if self.client_address[0] != "127.0.0.1" or not isinstance(store, Search) or path not in SENDERS:
            return self.respond(403, "not allowed\n")
        try:
            size = int(self.headers["Content-Length"])
            if not 0 < size <= MOST_BYTES:
                raise ValueError(f"{size} bytes")
            entries = list(SENDERS[path](self.rfile.read(size), query))
        except (ValueError, KeyError, TypeError, AttributeError) as error:
            return self.respond(400, f"not a batch of new lines: {error!r}\n")
        try:
            return self.respond(200, json.dumps(store.create(entries)), "application/json")
        except (OSError, HTTPException) as error:
            return self.respond(503, str(error))
