"""Follows a run: why it waits, its log, and its end. Every byte of the log is shown once, whatever the network does."""

from __future__ import annotations

import asyncio
import time
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from contextlib import closing, suppress
from dataclasses import replace
from threading import Lock
from typing import Self

from mlops_infra.client.base.login import outer_run
from mlops_infra.client.base.session import Session
from mlops_infra.client.runs.changes import Changes
from mlops_infra.client.runs.runs import SAVING_GOES_ON, Run, run_of, with_notes, with_reasons
from mlops_infra.client.runs.waiting_files import is_silent, notes_by_run
from mlops_infra.common.json_types import Json
from mlops_infra.errors import ExitCode, UnreachableError
from mlops_infra.pod.common import log
from mlops_infra.pod.common.tracking import LOG_PART, Tracking, log_name
from mlops_infra.pod.common.web import RequestError
from mlops_infra.pod.contract.jobs import ID, IS_SEEN, has_ended
from mlops_infra.pod.contract.names import RESULT
from mlops_infra.pod.jobs.last_files import needs_somebody


def running_pods(session: Session, run: Run) -> list[Json]:
    """Returns those pods of a run that have a node, and have not ended."""
    pods = session.items("pods", f"{ID}={run.id}")
    return [pod for pod in pods if pod["spec"].get("nodeName") and not has_ended(pod)]


def note_seen_failure(session: Session, run: Run) -> None:
    """Leaves it to the script of a schedule what a failure of its inner run means."""
    has_failed = run.state == "failed" or (run.state == "stopped" and run.exit_code)
    if has_failed and (outer := outer_run()) and outer.schedule and outer.id == run.parent:
        session.api("PATCH", f"jobs/{run.job}", {"metadata": {"annotations": {IS_SEEN: "true"}}})


def _is_refusal(error: Exception) -> bool:
    return isinstance(error, RequestError) and 0 < error.status < 500


def _last_lines(text: bytes, count: int) -> bytes:
    if not count:
        return b""
    earlier, *lines = text.removesuffix(b"\n").rsplit(b"\n", min(count, len(text)))
    return text[len(earlier) + 1 :] if len(lines) == count else text


def _stored_end(tracking: Tracking, folder: str, lines: int) -> tuple[int, bytes]:
    """Returns the offset and the content of as many last parts of a pod's log as have this number of lines."""
    names = sorted(tracking.entries(folder))
    parts = []
    found = 0
    while names and found <= lines:
        parts.append(tracking.download(f"{folder}/{names.pop()}"))
        found += parts[-1].count(b"\n")
    return len(names) * LOG_PART, b"".join(reversed(parts))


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
        self._held: dict[str, bytearray] | None = None
        """The logs that have arrived while their last lines are looked for."""

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def steps(self) -> Iterator[Run]:
        """Yields the run a few times a second at first, and ends when all of its log is shown and its files are saved.

        If they wait for room or for a repair, it ends too, and leaves the run in the state `saving`.
        """
        start = explained = time.monotonic()
        job = None
        is_stale = True
        with closing(Changes(self.session, self.run.id)) as changes:
            while True:
                try:
                    is_stale = changes.take() or is_stale
                    if is_stale:
                        job = self._look()
                        is_stale = False
                    if self._is_over(job):
                        if outcome := self._outcome():
                            self.show_stored()
                            self.run = outcome
                            note_seen_failure(self.session, outcome)
                            return
                    elif job and time.monotonic() - explained > 5:
                        self._explain(job)
                        explained = time.monotonic()
                except (UnreachableError, RequestError) as error:
                    if _is_refusal(error):
                        raise
                    self._tell("the connection is lost; the run is not affected, and its log will continue here")
                yield self.run
                changes.wait(min(0.15 + (time.monotonic() - start) / 60, 2))

    def catch_up(self, tail: int | None = None) -> None:
        """Shows the log of a run that began earlier. One that goes on is followed also while MLflow is away."""
        try:
            if tail is None:
                self.show_stored()
            else:
                self._show_tail(tail)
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

    def show_so_far(self, tail: int | None = None) -> None:
        """Shows the log as it is now, or the last `tail` lines of each pod."""
        if tail is None:
            self.show_stored()
            self._listen_briefly()
        else:
            self._show_tail(tail)
        self.close()

    def close(self) -> None:
        for stream in self._streams.values():
            stream.cancel()

    def _listen_briefly(self) -> None:
        """Gets from the pods what they have not stored yet."""
        self._look()
        if self.pods:
            time.sleep(1)

    def _show_tail(self, lines: int) -> None:
        tracking = self.session.tracking
        folder = f"{self.run.artifacts}/logs"
        ends = {name: _stored_end(tracking, f"{folder}/{name}", lines) for name in tracking.entries(folder)}
        self._held = {}
        for name, (offset, text) in ends.items():
            self._shown[name] = offset
            self._add(name, offset, text)
        self._listen_briefly()
        with self._lock:
            for name, held in sorted(self._held.items()):
                if text := _last_lines(bytes(held), lines):
                    self._show(name, text)
            self._held = None

    def _is_over(self, job: Json | None) -> bool:
        """Whether the run has ended, and no pod will add to its log."""
        is_reported = job and RESULT in job["metadata"]["annotations"] and job["spec"]["completions"] == 1
        return bool(self.run.has_ended and (is_reported or not self.pods))

    def _outcome(self) -> Run | None:
        """Returns how the ended run stands. While its files are saved without anybody's help, it says so instead."""
        notes = notes_by_run(self.session)
        noted = with_notes(self.run, notes)
        if noted.state != "saving":
            return noted
        waiting = [note for note in notes[noted.id] if not note.is_lost]
        if any(map(needs_somebody, waiting)):
            return replace(noted, exit_code=self.run.exit_code or int(ExitCode.FAILED))
        if silent := [note.origin.node for note in waiting if is_silent(note)]:
            self._tell(f"the last files are on {silent[0]}, which has stopped reporting. {SAVING_GOES_ON}")
        else:
            self._tell(f"the program has ended, and {noted.reason}. {SAVING_GOES_ON}")
        return None

    def _look(self) -> Json | None:
        job: Json | None = self.session.api("GET", f"jobs/{self.run.job}")
        if job:
            self.run = run_of(job)
        elif not self.run.has_ended:
            self.run = replace(self.run, state="stopped", reason="")
        self.pods = running_pods(self.session, self.run)
        names = {log_name(pod): pod["metadata"]["name"] for pod in self.pods}
        for name in self._streams.keys() - names.keys():
            self.show_stored()
            self._streams.pop(name).cancel()
        for name in names.keys() - self._streams.keys():
            self._streams[name] = self.session.start(self._stream(name, names[name]))
        return job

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
                if self._held is None:
                    self._show(name, new)
                else:
                    self._held.setdefault(name, bytearray()).extend(new)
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
