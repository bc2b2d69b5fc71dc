"""The records of `--record` that wait in a replica's helper until the watcher has stored them.

A replica has no login that writes, because its program could read that.
"""

from __future__ import annotations

import base64
import time
from collections.abc import Callable
from contextlib import suppress
from threading import Lock

from mlops_infra.common.json_types import Json

COMMAND = "records"
"""HAProxy answers it with a line that has the number of requests without room, and the records since the last one."""
PAGE = "/records"
LARGEST_BODY = 2**18
"""Of a larger request or answer only so many bytes are recorded."""
NOT_RECORDED = "request(s) were not recorded"
"""By these words `mlops logs` finds such a line in the helper's log."""
_MOST_BYTES = 32 * 2**20
_DUE_BYTES = 4 * 2**20
_DUE_SECONDS = 60


class RecordBuffer:
    """`new_records` returns HAProxy's answer to COMMAND, or raises OSError."""

    def __init__(self, new_records: Callable[[], bytes], say: Callable[[str], None]) -> None:
        self._new_records = new_records
        self._say = say
        self._lock = Lock()
        self._pieces: dict[int, bytes] = {}
        """By the nanosecond at which they were collected."""
        self._is_ending = False

    def collect(self) -> None:
        """When this buffer is full, HAProxy's own fills up too, and it records no more."""
        # HAProxy may not have started yet.
        with self._lock, suppress(OSError):
            if self._size() > _MOST_BYTES:
                return
            dropped, _, piece = self._new_records().partition(b"\n")
            if piece.strip():
                self._pieces[time.time_ns()] = piece
            if int(dropped):
                self._say(f"{int(dropped)} {NOT_RECORDED}, because they came faster than they were stored")

    def hand_over_all(self) -> bool:
        """Makes all records due, because the replica ends. Returns whether they are stored."""
        self._is_ending = True
        self.collect()
        return not self._pieces

    def exchange(self, asked: Json) -> Json:
        """Forgets the pieces up to the one that is `stored`, and returns the others if they are due."""
        with self._lock:
            self._pieces = {stamp: piece for stamp, piece in self._pieces.items() if stamp > asked["stored"]}
            if not self._pieces:
                return {}
            first = min(self._pieces)
            is_old = time.time_ns() - first > _DUE_SECONDS * 10**9
            if not (is_old or self._is_ending or self._size() > _DUE_BYTES):
                return {}
            records = base64.b64encode(b"".join(self._pieces.values())).decode()
            return {"first": first, "last": max(self._pieces), "records": records}

    def _size(self) -> int:
        return sum(map(len, self._pieces.values()))
