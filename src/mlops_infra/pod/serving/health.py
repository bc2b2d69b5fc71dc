"""Decides when a replica's program gets no more requests, and when it has to be restarted."""

from __future__ import annotations

import time
from collections.abc import Callable
from threading import Lock

RESTARTED = "so it is restarted."
"""By these words `mlops logs` finds the reason for a restart in the helper's log."""


class Health:
    """What is known about a program since its start.

    A slow program looks like one that hangs, and an endpoint may have no other replica. So before `limit` seconds a
    program without progress counts as stuck only after `patience` seconds, and only if it has lost a caller meanwhile.
    `count_losses` returns the number of requests that have failed or were given up.
    """

    def __init__(
        self,
        limit: float,
        patience: float,
        count_losses: Callable[[], int],
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self._limit = limit
        self._patience = patience
        self._count_losses = count_losses
        self._clock = clock
        self._lock = Lock()
        self.note_start()

    def note_start(self) -> None:
        """Notes that the program is still starting. Neither that time nor its predecessor's faults count against it."""
        with self._lock:
            self._failure = ""
            self._failing_since = self._clock()
            self._last_progress = self._clock()
            self._losses = self._count_losses()

    def note_check(self, failure: str) -> None:
        """Notes why the check of its port or of --health has failed, or nothing if it has passed."""
        with self._lock:
            if not self._failure:
                self._failing_since = self._clock()
            self._failure = failure

    def note_progress(self) -> None:
        """Notes that the program has got on with its work, or is free for more."""
        with self._lock:
            if (stalled := self.stalled_seconds()) <= self._limit:
                # It has ended without a restart, so the model can take that long.
                self._patience = min(max(self._patience, 3 * stalled), self._limit)
            self._last_progress = self._clock()
            self._losses = self._count_losses()

    def stalled_seconds(self) -> float:
        return self._clock() - self._last_progress

    def has_lost_callers(self) -> bool:
        """Whether it has lost any since its last progress."""
        return self._count_losses() > self._losses

    def why_unready(self) -> str:
        with self._lock:
            if self._failure:
                return self._failure
            stalled = self.stalled_seconds()
            if stalled > self._limit or (stalled > self._patience and self.has_lost_callers()):
                return "The program makes no progress with its requests."
            return ""

    def why_dead(self) -> str:
        limit = f"{self._limit:.0f} s (--hang-timeout)"
        with self._lock:
            if self._failure and self._clock() - self._failing_since > self._limit:
                return f"The program has not been ready for {limit}, {RESTARTED} {self._failure}"
            if self.stalled_seconds() > self._limit:
                return f"The program has made no progress for {limit}, {RESTARTED}"
            return ""
