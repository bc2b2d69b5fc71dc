"""The helper's side of a replay: it keeps the sample, and sends requests to the program past the gateway."""

from __future__ import annotations

import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from mlops_infra.common.json_types import Json
from mlops_infra.pod.contract.names import REPLAY_HEADER
from mlops_infra.pod.contract.order import Gateway
from mlops_infra.pod.serving.exchange import INVOCATIONS, Request, send
from mlops_infra.pod.serving.helper_server import GuardedPage
from mlops_infra.pod.serving.sample import Sample, is_large, requests_in

READ, ADD, SEND = "/sample/read", "/sample/add", "/replay"
READ_LARGE = "/sample/read-large"
"""It gives one of the large requests that READ has only named, so that no answer needs much memory."""
EXAMPLE_FILE = "serving_input_example.json"
LARGEST_EXAMPLE = 8 * 2**20
_SECONDS_FOR_READER = 10
_REST = 200
"""For each second of CPU time that the sample has taken, it rests for so many."""


def example_request(body: bytes) -> Request:
    return Request(INVOCATIONS, body, origin="the served model's example")


class ReplayPages:
    """`new_requests` returns what HAProxy has for the sample, or raises OSError."""

    def __init__(self, gateway: Gateway, new_requests: Callable[[], bytes]) -> None:
        self._gateway = gateway
        self._new_requests = new_requests
        self._sample = Sample()
        self._is_read_until = 0.0
        """Until then a release may fetch the next large request, so none is displaced."""
        answers = {READ: self._read, READ_LARGE: self._read_large, ADD: self._add, SEND: self._send}
        self.by_path = {path: GuardedPage(gateway.permit, answer) for path, answer in answers.items()}

    def collect(self) -> None:
        began = time.thread_time()
        if time.monotonic() > self._is_read_until:
            self._take_new_requests()
        time.sleep(_REST * (time.thread_time() - began))

    def _take_new_requests(self) -> None:
        # HAProxy may not have started yet.
        with suppress(OSError):
            if requests := list(requests_in(self._new_requests())):
                self._sample.add(requests)

    def _read(self, _: Json) -> Json:
        self._is_read_until = time.monotonic() + _SECONDS_FOR_READER
        self._take_new_requests()
        examples = []
        path = Path(self._gateway.example)
        if path.is_file() and path.stat().st_size <= LARGEST_EXAMPLE:
            examples.append(example_request(path.read_bytes()))
        sampled = self._sample.oldest_first()
        small = [request for request in sampled if not is_large(request)]
        return {
            "requests": [request.to_json() for request in (*examples, *small)],
            "large": [hash(request) for request in sampled if is_large(request)],
        }

    def _read_large(self, asked: Json) -> Json:
        """Returns no request if later ones have displaced it."""
        self._is_read_until = time.monotonic() + _SECONDS_FOR_READER
        named = [request for request in self._sample.oldest_first() if hash(request) == asked["large"]]
        return {"requests": [request.to_json() for request in named]}

    def _add(self, asked: Json) -> Json:
        self._sample.add(map(Request.from_json, asked["requests"]))
        return {}

    def _send(self, asked: Json) -> Json:
        request = Request.from_json(asked["request"])
        headers = {"Host": asked["host"], REPLAY_HEADER: "1"}
        return send("localhost", self._gateway.port, request, headers, asked["seconds"]).to_json()
