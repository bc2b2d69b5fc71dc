"""Opens connections in advance: the SSH handshakes run while the program still computes what to query."""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterable
from concurrent.futures import Future
from functools import partial
from typing import Any

from mlops_infra.common.threads import in_background
from mlops_infra.transport.target import Target

__all__ = ["Preconnect"]

MAX_THREADS = 256
"""Further hosts are connected when they are queried."""

Open = Callable[[Target], Any]


class Preconnect:
    """Each connection is returned once, to the first caller of `take`. `close` closes those that were not taken."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._pending: dict[Target, Future[Any]] = {}

    def start(self, targets: Iterable[Target], connect: Open) -> None:
        """Start to connect, with one thread per host. The threads are daemons: they do not delay the program's exit."""
        with self._lock:
            new = [target for target in dict.fromkeys(targets) if target not in self._pending][:MAX_THREADS]
            self._pending |= {target: in_background(partial(connect, target)) for target in new}

    def take(self, target: Target) -> Any | None:
        """Wait for the connection. None when `start` did not name the target, or when it was taken already.

        Raises the error of the connection attempt.
        """
        with self._lock:
            future = self._pending.pop(target, None)
        return None if future is None else future.result()

    def close(self, end: Callable[[Any], None]) -> None:
        """Close the connections that were not taken, also those that are still being opened."""
        with self._lock:
            left, self._pending = self._pending, {}
        for future in left.values():
            future.add_done_callback(lambda done: None if done.exception() else end(done.result()))
