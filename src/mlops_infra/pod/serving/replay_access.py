"""How a release reaches the samples and the programs of replicas."""

from __future__ import annotations

import json
import os
import secrets
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import wait
from contextlib import contextmanager, suppress
from typing import TypeVar

from mlops_infra.common.json_types import Json
from mlops_infra.common.threads import in_background
from mlops_infra.pod.common.job import Job
from mlops_infra.pod.common.web import RequestError, address, request, unavailable
from mlops_infra.pod.contract import keys
from mlops_infra.pod.contract.endpoints import PERMIT, knows_replay
from mlops_infra.pod.contract.jobs import conditions
from mlops_infra.pod.contract.names import ENDPOINT_KEY, GATEWAY_PORT, METRICS_PORT
from mlops_infra.pod.serving.exchange import Answer, Request, send
from mlops_infra.pod.serving.helper_server import digest_of_permit
from mlops_infra.pod.serving.replay_pages import ADD, READ, READ_LARGE, SEND
from mlops_infra.pod.serving.sample import is_large

_Result = TypeVar("_Result")
_LONGEST_WAIT_FOR_PERMIT = 100
"""A kubelet shows an annotation within seconds, and at the latest with its next round, after 90."""
_LONGEST_WAIT_IF_UNREADY = 10


class Access:
    """The way to one replica. Its methods raise RequestError if that cannot be reached, and StoppedError."""

    def __init__(self, pod: Json, job: Job, host: str) -> None:
        self.name = pod["metadata"]["name"]
        self.is_ready = "Ready" in conditions(pod)
        self.knows_replay = knows_replay(pod)
        self.requests: list[Request] = []
        """Its model's example and the small requests of its sample, as they were when it was opened."""
        self._large: list[int] = []
        self._pod = pod
        self._job = job
        self._host = host
        self._permit = secrets.token_hex(32)

    def announce_permit(self) -> None:
        self._annotate(digest_of_permit(self._permit))

    def withdraw_permit(self) -> None:
        with suppress(RequestError):
            self._annotate(None)

    def open(self) -> bool:
        """Waits until the helper accepts the permit. Returns False if it does not."""
        if not self.knows_replay:
            return True
        patience = _LONGEST_WAIT_FOR_PERMIT if self.is_ready else _LONGEST_WAIT_IF_UNREADY
        for seconds in self._job.every(0.25):
            with suppress(RequestError):
                sample = self._post(READ, {})
                self.requests = list(map(Request.from_json, sample["requests"]))
                # The helper of release 0.6 keeps no large ones.
                self._large = sample.get("large", [])
                return True
            if seconds > patience:
                break
        return False

    def large_requests(self) -> Iterator[Request]:
        for name in self._large:
            yield from map(Request.from_json, self._post(READ_LARGE, {"large": name})["requests"])

    def add_to_sample(self, requests: Sequence[Request]) -> None:
        self._post(ADD, {"requests": [one.to_json() for one in requests if not is_large(one)]})
        for large in filter(is_large, requests):
            self._post(ADD, {"requests": [large.to_json()]})

    def send(self, replayed: Request, seconds: float) -> Answer:
        if not self.knows_replay:
            return self._send_through_gateway(replayed, seconds)
        asked = {"request": replayed.to_json(), "host": self._host, "seconds": seconds}
        return Answer.from_json(self._post(SEND, asked, seconds))

    def _send_through_gateway(self, replayed: Request, seconds: float) -> Answer:
        """The helper of release 0.5 sends nothing, so there a release is a caller with the default key."""
        headers = {"Host": self._host}
        if keys.are_mounted_in(self._pod):
            headers["Authorization"] = f"Bearer {os.environ.get(ENDPOINT_KEY, '')}"
        host = self._pod["status"]["podIP"]
        answer = self._unless_stopped(lambda: send(host, GATEWAY_PORT, replayed, headers, seconds))
        if answer.status in (401, 502):
            raise unavailable(f"the gateway has answered {answer.status}")
        return answer

    def _annotate(self, digest: str | None) -> None:
        if self.knows_replay:
            self._job.api("PATCH", f"pods/{self.name}", {"metadata": {"annotations": {PERMIT: digest}}})

    def _post(self, page: str, body: Json, seconds: float = 0) -> Json:
        url = f"http://{address(self._pod['status']['podIP'], METRICS_PORT)}{page}"
        headers = {"Authorization": f"Bearer {self._permit}"}
        answer: Json = json.loads(self._unless_stopped(lambda: request("POST", url, body, headers, seconds + 15)))
        return answer

    def _unless_stopped(self, work: Callable[[], _Result]) -> _Result:
        self._job.sleep(0)
        outcome = in_background(work)
        while wait([outcome], 0.2).not_done:
            self._job.sleep(0)
        return outcome.result()


@contextmanager
def access_to(pods: Iterable[Json], job: Job, host: str) -> Iterator[list[Access]]:
    """Yields the ways to those of these replicas that can be reached. `host` is the endpoint's host name."""
    running = [pod for pod in pods if pod["status"].get("phase") == "Running" and pod["status"].get("podIP")]
    ways = [Access(pod, job, host) for pod in running]
    try:
        for access in ways:
            access.announce_permit()
        yield [access for access in ways if access.open()]
    finally:
        for access in ways:
            access.withdraw_permit()
