"""Progress events and errors of the mirror."""

from __future__ import annotations

import time
from collections.abc import Callable

from mlops_infra.core import Emit, Event, EventKind
from mlops_infra.errors import InfraError

__all__ = ["Compiling", "MirrorError", "Say", "say_through", "silent"]


_SAY_EVERY = 30.0
"""Seconds."""
_FOLLOWS = "the add-ons and images come next, and can take longer"


class MirrorError(InfraError):
    """The mirror could not be built or served."""


class Say:
    """Emits a line of text as an event of the mirror."""

    def __init__(self, emit: Emit) -> None:
        self._emit = emit

    def __call__(self, text: str) -> None:
        self._emit(Event(at=time.time(), kind=EventKind.NOTE, host="mirror", text=text))


class Compiling:
    """Says twice a minute how many packages are compiled, and how long the others will take.

    `total` is an estimate, like the result: packages differ in size. It covers only the programs of the first step
    of a build, so the message must not sound like the end.
    """

    def __init__(self, say: Say, total: int, *, clock: Callable[[], float] = time.monotonic) -> None:
        self._say, self._total, self._clock = say, total, clock
        self._done, self._began, self._said = 0, clock(), clock()

    def one_more(self) -> None:
        self._done += 1
        now = self._clock()
        if now - self._said < _SAY_EVERY:
            return
        self._said = now
        done, total = self._done, self._total
        left = (now - self._began) / done * (total - done)
        much = f"{left / 60:.0f} min" if left > 90 else "a minute"
        if done > total:
            self._say(f"{done:,} packages are compiled, more than expected: the time left is unknown")
        else:
            self._say(f"{done:,} of about {total:,} packages are compiled, about {much} left for them; {_FOLLOWS}")


def silent(_event: Event) -> None:
    """An `Emit` that ignores all events."""


def say_through(emit: Emit | None) -> Say:
    return Say(emit or silent)
