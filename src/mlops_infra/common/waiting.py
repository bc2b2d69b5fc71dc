"""Waits for a condition."""

from __future__ import annotations

import time
from collections.abc import Iterator

__all__ = ["attempts"]


def attempts(limit: float, pause: float) -> Iterator[float]:
    """Yields the seconds that have passed: at once, and after each pause, until an attempt ends later than `limit`."""
    began = time.monotonic()
    yield 0.0
    while time.monotonic() - began <= limit:
        time.sleep(pause)
        yield time.monotonic() - began
