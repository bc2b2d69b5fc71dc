"""Waits for a condition, and repeats what fails."""

from __future__ import annotations

import time
from collections.abc import Iterable, Iterator

__all__ = ["attempts", "tries"]


def attempts(limit: float, pause: float) -> Iterator[float]:
    """Yields the seconds that have passed: at once, and after each pause, until an attempt ends later than `limit`."""
    began = time.monotonic()
    yield 0.0
    while time.monotonic() - began <= limit:
        time.sleep(pause)
        yield time.monotonic() - began


def tries(pauses: Iterable[float]) -> Iterator[bool]:
    """Yields whether this try is the last one: at once, and after each of the pauses."""
    for pause in pauses:
        yield False
        time.sleep(pause)
    yield True
