"""Lets the copies of a distributed run take their snapshots together. They talk through annotations of their pods."""

from __future__ import annotations

import json
from collections.abc import Callable, Generator
from contextlib import suppress

from mlops_infra.common.json_types import Json
from mlops_infra.pod.common.job import Job
from mlops_infra.pod.common.web import RequestError

_ANNOTATION = "mlops/snapshot"


class Peers:
    """The other copies. `publish` shows them a message, and `read` returns those of all that have not succeeded yet."""

    def __init__(self, publish: Callable[[Json], None], read: Callable[[], list[Json]]) -> None:
        self._publish = publish
        self._read = read
        self._own: Json = {}

    @classmethod
    def of(cls, job: Job) -> Peers:
        def read() -> list[Json]:
            pods = job.pods()
            messages = []
            for name in set(job.peers) - {job.pod_name}:
                if name not in pods:
                    messages.append(Json())
                elif pods[name]["status"].get("phase") != "Succeeded":
                    messages.append(json.loads(pods[name]["metadata"]["annotations"].get(_ANNOTATION, "{}")))
            return messages

        return cls(lambda message: job.annotate(_ANNOTATION, json.dumps(message)), read)

    def has_reached(self, step: int) -> bool:
        """Whether another copy waits at this step. If that cannot be read, the next call tells."""
        with suppress(RequestError):
            return any(message.get("step", -1) >= step for message in self._read())
        return False

    def meet(self, step: int, **fields: object) -> Generator[None, None, list[Json]]:
        """Yields until all copies have reached a step. Returns their messages, with this copy's own.

        A field stays in the message until it gets another value, because a copy may read it a step later.
        """
        self._own = {**self._own, **fields, "step": step}
        is_published = False
        while True:
            with suppress(RequestError):
                if not is_published:
                    self._publish(self._own)
                    is_published = True
                messages = self._read()
                if all(message.get("step", -1) >= step for message in messages):
                    return [self._own, *messages]
            yield
