"""Follows a run: why it waits, its log, and its end. Every byte of the log is shown once, whatever the network does."""

from __future__ import annotations

import asyncio
import time
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from contextlib import suppress
from dataclasses import replace
from threading import Lock
from typing import Self

from mlops_infra.client.base.login import outer_run
from mlops_infra.client.base.session import Session
from mlops_infra.client.runs.runs import Run, notes_by_run, run_of, with_notes, with_reasons
from mlops_infra.errors import UnreachableError
from mlops_infra.pod.common import log
from mlops_infra.pod.common.contract import RESULT
from mlops_infra.pod.common.job import ID, IS_SEEN, has_ended
from mlops_infra.pod.common.tracking import log_name
from mlops_infra.pod.common.web import Json, RequestError


def _is_refusal(error: Exception) -> bool:
    return isinstance(error, RequestError) and 0 < error.status < 500


class Follower:
    """Follows one run. `show` gets the name of a pod's log, and its next bytes."""

    def __init__(
        self, session: Session, run: Run, show: Callable[[str, bytes], None], say: Callable[[str], None]
    ) -> None:
        self.session, self.run, self._show, self._say = session, run, show, say
        self.pods: list[Json] = []
        self._shown, self._lock = Counter[str](), Lock()
        self._streams: dict[str, Future[None]] = {}
        self._said, self._is_live = "", False

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def steps(self) -> Iterator[Run]:
        """Yields the run a few times a second at first, and ends when all of its log is shown."""
        start = explained = time.monotonic()
        while True:
            try:
                job = self._look()
                is_reported = job and RESULT in job["metadata"]["annotations"] and job["spec"]["completions"] == 1
                if self.run.has_ended and (is_reported or not self.pods):
                    noted = with_notes(self.run, notes_by_run(self.session))
                    if noted.state != "saving":
                        self.show_stored()
                        self.run = noted
                        self._note_seen_failure()
                        return
                    self._tell(f"the program has ended, and {noted.reason}")
                elif job and time.monotonic() - explained > 5:
                    self._explain(job)
                    explained = time.monotonic()
            except (UnreachableError, RequestError) as error:
                if _is_refusal(error):
                    raise
                self._tell("the connection is lost; the run is not affected, and its log will continue here")
            yield self.run
            time.sleep(min(0.15 + (time.monotonic() - start) / 60, 2))

    def catch_up(self) -> None:
        """Shows the log of a run that began earlier. One that goes on is followed also while MLflow is away."""
        try:
            self.show_stored()
        except RequestError as error:
            if self.run.has_ended or _is_refusal(error):
                raise
            self._tell("MLflow does not answer, so the log of earlier attempts will follow later")

    def show_stored(self) -> None:
        tracking, folder = self.session.tracking, f"{self.run.artifacts}/logs"
        for name in sorted(tracking.entries(folder)):
            offset = self._shown[name]
            for part in tracking.log(f"{folder}/{name}", offset):
                offset = self._add(name, offset, part)

    def show_so_far(self) -> None:
        self.show_stored()
        self._look()
        if self.pods:
            time.sleep(1)
        self.close()

    def close(self) -> None:
        for stream in self._streams.values():
            stream.cancel()

    def _look(self) -> Json | None:
        job: Json | None = self.session.api("GET", f"jobs/{self.run.job}")
        if job:
            self.run = run_of(job)
        elif not self.run.has_ended:
            self.run = replace(self.run, state="stopped", reason="")
        pods = self.session.items("pods", f"{ID}={self.run.id}")
        self.pods = [pod for pod in pods if pod["spec"].get("nodeName") and not has_ended(pod)]
        names = {log_name(pod): pod["metadata"]["name"] for pod in self.pods}
        for name in self._streams.keys() - names.keys():
            self.show_stored()
            self._streams.pop(name).cancel()
        for name in names.keys() - self._streams.keys():
            self._streams[name] = self.session.start(self._stream(name, names[name]))
        return job

    def _note_seen_failure(self) -> None:
        """Leaves it to the script of a schedule what a failure of its inner run means."""
        if self.run.state == "failed" and (outer := outer_run()) and outer.schedule and outer.id == self.run.parent:
            self.session.api("PATCH", f"jobs/{self.run.job}", {"metadata": {"annotations": {IS_SEEN: "true"}}})

    def _explain(self, job: Json) -> None:
        (self.run,) = with_reasons(self.session, [job])
        if self.run.state == "running" and not self._is_live:
            self.show_stored()  # A viewer may not connect to pods.
        # After its last pod, a Job takes a moment to end.
        is_between = (
            self._shown and not self.pods and not job["spec"].get("suspend") and not job["status"].get("failed")
        )
        # A pod that waits for the platform says so in its log.
        is_news = self.run.state == "waiting" and not is_between and not (self.pods and run_of(job).reason)
        self._tell(f"waiting: {self.run.reason}" if is_news else "")

    def _tell(self, text: str) -> None:
        if text and text != self._said:
            self._say(text)
        self._said = text

    def _add(self, name: str, offset: int, data: bytes) -> int:
        with self._lock:
            if new := data[self._shown[name] - offset :]:
                self._shown[name] += len(new)
                self._show(name, new)
        return offset + len(data)

    async def _stream(self, name: str, pod: str) -> None:
        pause = 0.1
        while True:
            # The pod may not listen yet, and each layer of the connection has its own errors.
            with suppress(Exception):
                async with self.session.connect(pod, log.PORT) as tunnel:
                    offset = self._shown[name]
                    await tunnel.send(b"%d\n" % offset)
                    while True:
                        offset = self._add(name, offset, await tunnel.receive(30))
                        self._is_live, pause = True, 0.1
            await asyncio.sleep(pause := min(pause * 1.1, 3))
