"""Tells when the Job or the pods of a run should be read again."""

from __future__ import annotations

import asyncio
import time
from contextlib import suppress
from threading import Event

from mlops_infra.client.base.session import Session
from mlops_infra.pod.contract.jobs import ID

_KINDS = ("jobs", "pods")
_TRUSTED_FOR = 2
"""The seconds for which silence means that nothing has changed. A connection may have died unnoticed."""


class Changes:
    """The watches of one run. While one of them does not work, anything may have changed at any time."""

    def __init__(self, session: Session, id_: str) -> None:
        self._session = session
        self._labels = f"{ID}={id_}"
        self._changed = Event()
        self._working: set[str] = set()
        self._taken_at = 0.0
        self._watches = [session.start(self._watch(kind)) for kind in _KINDS]

    def wait(self, seconds: float) -> None:
        """Waits for the next change, or for so long."""
        self._changed.wait(seconds)

    def take(self) -> bool:
        """Returns whether something may have changed since this last said so."""
        now = time.monotonic()
        if not self._changed.is_set() and len(self._working) == len(_KINDS) and now - self._taken_at < _TRUSTED_FOR:
            return False
        self._changed.clear()
        self._taken_at = now
        return True

    def close(self) -> None:
        for watch in self._watches:
            watch.cancel()

    async def _watch(self, kind: str) -> None:
        def note_change() -> None:
            self._working.add(kind)
            self._changed.set()

        while True:
            with suppress(Exception):  # Each layer of the connection has its own errors.
                await self._session.watch(kind, self._labels, note_change)
            self._working.discard(kind)
            await asyncio.sleep(30)
