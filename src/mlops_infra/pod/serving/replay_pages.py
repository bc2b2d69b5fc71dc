"""The helper's side of a replay: it keeps the sample, and sends requests to the program past the gateway.

Prometheus and others reach this port too. So a release makes up a permit, and writes its digest into an annotation
of the replica, which the kubelet shows the helper as a file. Only who may change the team's pods can do that.
"""

from __future__ import annotations

import hashlib
import hmac
import json
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from mlops_infra.common.json_types import Json
from mlops_infra.pod.common.metrics import MetricsHandler, MetricsServer
from mlops_infra.pod.contract.names import REPLAY_HEADER
from mlops_infra.pod.contract.order import Gateway
from mlops_infra.pod.serving.exchange import INVOCATIONS, Request, send
from mlops_infra.pod.serving.sample import Sample, requests_in

READ, ADD, SEND = "/sample/read", "/sample/add", "/replay"
EXAMPLE_FILE = "serving_input_example.json"
LARGEST_EXAMPLE = 8 * 2**20
_REST = 200
"""For each second of CPU time that the sample has taken, it rests for so many."""


def digest_of_permit(permit: str) -> str:
    return hashlib.sha256(permit.encode()).hexdigest()


def example_request(body: bytes) -> Request:
    return Request(INVOCATIONS, body, origin="the served model's example")


class ReplayPages:
    """`new_requests` returns what HAProxy has for the sample, or raises OSError."""

    def __init__(self, gateway: Gateway, new_requests: Callable[[], bytes]) -> None:
        self._gateway = gateway
        self._new_requests = new_requests
        self._sample = Sample()
        self.by_path: dict[str, Callable[[Json], Json]] = {READ: self._read, ADD: self._add, SEND: self._send}

    def collect(self) -> None:
        began = time.thread_time()
        self._take_new_requests()
        time.sleep(_REST * (time.thread_time() - began))

    def admits(self, permit: str) -> bool:
        try:
            wanted = Path(self._gateway.permit).read_bytes()
        except OSError:
            return False
        return hmac.compare_digest(digest_of_permit(permit).encode(), wanted)

    def _take_new_requests(self) -> None:
        # HAProxy may not have started yet.
        with suppress(OSError):
            if requests := list(requests_in(self._new_requests())):
                self._sample.add(requests)

    def _read(self, _: Json) -> Json:
        self._take_new_requests()
        examples = []
        path = Path(self._gateway.example)
        if path.is_file() and path.stat().st_size <= LARGEST_EXAMPLE:
            examples.append(example_request(path.read_bytes()))
        return {"requests": [request.to_json() for request in (*examples, *self._sample.oldest_first())]}

    def _add(self, asked: Json) -> Json:
        self._sample.add(map(Request.from_json, asked["requests"]))
        return {}

    def _send(self, asked: Json) -> Json:
        request = Request.from_json(asked["request"])
        headers = {"Host": asked["host"], REPLAY_HEADER: "1"}
        return send("localhost", self._gateway.port, request, headers, asked["seconds"]).to_json()


class HelperServer(MetricsServer):
    def __init__(self, port: int, page_at: Callable[[str], str], replay: ReplayPages) -> None:
        super().__init__(port, page_at, _Handler)
        self.replay = replay


class _Handler(MetricsHandler):
    server: HelperServer

    def do_POST(self) -> None:  # noqa: N802 - http.server's name
        replay = self.server.replay
        if not replay.admits(self.headers.get("Authorization", "").removeprefix("Bearer ")):
            self.respond(403, "This is only for a release of the endpoint.")
        elif self.path not in replay.by_path:
            self.respond(404, f"The pages are {', '.join(replay.by_path)}.")
        else:
            asked = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
            self.respond(200, json.dumps(replay.by_path[self.path](asked)), "application/json")
