"""The end of a run's log: from the store, and from the pod while that runs. No log is ever read as a whole."""

from __future__ import annotations

import asyncio
import time
from concurrent.futures import Future
from contextlib import suppress
from threading import Lock

from mlops_infra.client.base.session import Session
from mlops_infra.client.base.terminal_text import Terminal
from mlops_infra.client.page.reads import Reads
from mlops_infra.client.runs.follow import running_pods
from mlops_infra.client.runs.runs import Run
from mlops_infra.common.json_types import Json
from mlops_infra.pod.common import log
from mlops_infra.pod.common.tracking import LOG_PART, log_name
from mlops_infra.pod.common.web import RequestError

MOST_CHARACTERS = 2**17
MOST_LINES = 1000
_PARTS_READ = (2, 16)
"""How many last parts of a stored log are read: at first, and if progress bars leave too few lines of those."""
UNWATCHED_SECONDS = 20
"""A pod's stream is closed when no tab has asked for it for so long."""


class Tail:
    """The last lines of one pod's log. `size` is that of the whole log."""

    def __init__(self, session: Session, folder: str) -> None:
        self.size = 0
        self.is_live = False
        self.asked = time.time()
        self._session = session
        self._folder = folder
        self.has_failed = False
        """Whether the last attempt to connect to the pod has failed."""
        self._terminal = Terminal()
        self._is_cut = False
        self._lock = Lock()
        self._stream: Future[None] | None = None

    def read_stored(self) -> None:
        """Downloads the last parts, if the store has more than is here."""
        tracking = self._session.tracking
        parts = sorted(tracking.entries(self._folder).items())
        if not parts:
            return
        size = (len(parts) - 1) * LOG_PART + int(parts[-1][1].get("file_size", 0))
        if size <= self.size:
            return
        for count in _PARTS_READ:
            first = max(len(parts) - count, self.size // LOG_PART)
            content = b"".join(tracking.download(f"{self._folder}/{name}") for name, _ in parts[first:])
            if first * LOG_PART <= self.size or _fills_the_view(content):
                break
        self._add(first * LOG_PART, content)

    def follow(self, pod: str) -> None:
        if self._stream is None or self._stream.done():
            self._stream = self._session.start(self._receive(pod))

    def shown(self) -> Json:
        with self._lock:
            lines = self._terminal.lines()
            size = self.size
            is_cut = self._is_cut
        if is_cut and len(lines) > 1:
            del lines[0]  # Its beginning may be missing.
        return {"text": "\n".join(lines[-MOST_LINES:]), "size": size, "is_cut": is_cut or len(lines) > MOST_LINES}

    def _add(self, offset: int, data: bytes) -> None:
        with self._lock:
            if offset > self.size:
                self._terminal = Terminal()
                self._is_cut = True
                self.size = offset
            new = data[self.size - offset :]
            self._terminal.write(new)
            # Neither the first line nor the empty one with the cursor is shown.
            self._is_cut |= self._terminal.keep_end(MOST_LINES + 2, MOST_CHARACTERS)
            self.size += len(new)

    @property
    def _is_watched(self) -> bool:
        return time.time() - self.asked < UNWATCHED_SECONDS

    async def _receive(self, pod: str) -> None:
        """Ends with its connection, which the pod closes after a silence. The next request opens another."""
        # The pod may not listen yet, and each layer of the connection has its own errors.
        with suppress(Exception):
            async with asyncio.timeout(600), self._session.connect(pod, log.PORT) as tunnel:
                offset = self.size
                await tunnel.send(b"%d\n" % offset)
                self.is_live = True
                self.has_failed = False
                while self._is_watched:
                    data = await tunnel.receive(30)
                    self._add(offset, data)
                    offset += len(data)
        self.has_failed = not self.is_live
        self.is_live = False


def _fills_the_view(content: bytes) -> bool:
    terminal = Terminal()
    terminal.write(content)
    return terminal.keep_end(MOST_LINES, MOST_CHARACTERS)


class Logs:
    """The logs that tabs are looking at."""

    def __init__(self, session: Session, reads: Reads) -> None:
        self._session = session
        self._reads = reads
        self._tails: dict[str, Tail] = {}
        self._lock = Lock()

    def read(self, run: Run, name: str, *, may_connect: bool) -> Json:
        """Returns the end of the log with this name, or else that of rank 0 in the last attempt."""
        session = self._session
        folder = f"{run.artifacts}/logs"
        listing = self._reads.get(("logs", run.id, run.state), lambda: list(session.tracking.entries(folder)), 5)
        pods = {}
        if not run.has_ended:
            running = self._reads.get(("pods", run.id), lambda: running_pods(session, run)).result()
            pods = {log_name(pod): pod["metadata"]["name"] for pod in running}
        is_followed = may_connect and bool(pods)
        # A running pod can be followed without MLflow.
        stored = listing.reading(0.3).data if is_followed else listing.result()
        names = sorted({*(stored or ()), *pods})
        if not names:
            return {"names": [], "name": "", "text": "", "size": 0, "is_cut": False, "is_live": False}
        if name not in names:
            name = max(names, key=lambda found: (found.split("-")[-2:-1] == ["0"], found))
        tail = self._tail(f"{folder}/{name}")
        if is_followed and name in pods:
            if not tail.is_live:
                with suppress(RequestError):
                    tail.read_stored()
            tail.follow(pods[name])
        else:
            self._reads.get(("stored", tail, run.state), tail.read_stored, 5).result()
        return {
            "names": names,
            "name": name,
            "is_live": is_followed and name in pods and not tail.has_failed,
            **tail.shown(),
        }

    def _tail(self, folder: str) -> Tail:
        with self._lock:
            oldest = time.time() - 10 * UNWATCHED_SECONDS
            self._tails = {name: tail for name, tail in self._tails.items() if tail.asked > oldest}
            tail = self._tails.setdefault(folder, Tail(self._session, folder))
            tail.asked = time.time()
            return tail
