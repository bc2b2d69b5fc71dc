"""Reads from the platform that all tabs share. Each has a thread of its own, so one that hangs delays no other."""

from __future__ import annotations

import time
from collections.abc import Callable, Hashable
from dataclasses import dataclass, replace
from threading import Event, Lock, Thread
from typing import Any

from mlops_infra.client.base.failures import explained
from mlops_infra.errors import InfraError, UnreachableError
from mlops_infra.terminal.errors import unexpected

FRESH_SECONDS = 2.5
"""How long a result is usually shared. A tab asks a little less often."""
_LONGEST_REST = 15
_FORGET_SECONDS = 300
_reported: dict[str, InfraError] = {}


@dataclass(frozen=True, slots=True)
class Reading:
    """What is known of one thing. `data` is None unless it has been read, which was at `time`.

    With an `error`, or if the present read `is_late`, the data is that of an earlier read.
    """

    data: Any = None
    time: float | None = None
    error: InfraError | None = None
    is_late: bool = False


def as_infra_error(error: Exception) -> InfraError:
    if isinstance(error, InfraError):
        return error
    if known := explained(error):
        return known
    # Each report writes a file, and the read is repeated every few seconds.
    text = repr(error)
    if text not in _reported:
        _reported[text] = unexpected(error)
    return _reported[text]


class Read:
    """The repeated reads of one thing."""

    def __init__(self) -> None:
        self.asked = 0.0
        self._reading = Reading()
        self._ended = 0.0
        self._took = 0.0
        self._done = Event()
        self._done.set()

    def refresh(self, work: Callable[[], Any], fresh_seconds: float) -> None:
        """Starts a read, unless one is in progress or the last one is fresh."""
        self.asked = time.time()
        if self._reading.error:
            rest = min(fresh_seconds, FRESH_SECONDS)
        else:
            # What is slow to read is a burden for the platform, and is read less often.
            rest = max(fresh_seconds, min(5 * self._took, _LONGEST_REST))
        if self._done.is_set() and not 0 <= self.asked - self._ended < rest:
            self._done = Event()
            Thread(target=self._read, args=(work,), daemon=True).start()

    def reading(self, patience: float) -> Reading:
        """Waits at most so many seconds for the read in progress."""
        is_late = not self._done.wait(patience)
        return replace(self._reading, is_late=is_late)

    def result(self) -> Any:
        """Waits for the read in progress, and returns its data or raises its error."""
        self._done.wait()
        reading = self._reading
        if reading.error:
            raise reading.error.with_traceback(None)
        return reading.data

    def _read(self, work: Callable[[], Any]) -> None:
        began = time.time()
        try:
            self._reading = Reading(work(), began)
        except Exception as failure:
            error = as_infra_error(failure)
            # After a refusal the grant may no longer see the earlier data either.
            kept = self._reading if isinstance(error, UnreachableError) else Reading()
            self._reading = replace(kept, error=error)
        self._ended = time.time()
        self._took = self._ended - began
        self._done.set()


class Reads:
    """The reads by their keys. Nothing is read unless a tab asks for it."""

    def __init__(self) -> None:
        self._reads: dict[Hashable, Read] = {}
        self._lock = Lock()

    def get(self, key: Hashable, work: Callable[[], Any], fresh_seconds: float = FRESH_SECONDS) -> Read:
        with self._lock:
            oldest = time.time() - _FORGET_SECONDS
            self._reads = {name: read for name, read in self._reads.items() if read.asked > oldest}
            read = self._reads.setdefault(key, Read())
            read.refresh(work, fresh_seconds)
            return read

    def clear(self) -> None:
        with self._lock:
            self._reads.clear()
