"""Progress events and errors of the mirror."""

from __future__ import annotations

import time
from collections.abc import Callable

from mlops_infra.core import Emit, Event, EventKind
from mlops_infra.errors import InfraError

__all__ = ["Compiling", "MirrorError", "Say", "say_through", "silent"]


_SAY_EVERY = 30.0
"""Seconds."""


class MirrorError(InfraError):
    """The mirror could not be built or served."""


class Say:
    """Emits a line of text as an event of the mirror."""

    def __init__(self, emit: Emit) -> None:
        self._emit = emit

    def __call__(self, text: str) -> None:
        self._emit(Event(at=time.time(), kind=EventKind.NOTE, host="mirror", text=text))


class Compiling:
    """Says twice a minute which of the programs is being compiled.

    It tells no time: a program that needs its own libraries takes ten times as long, and that shows only then.
    """

    def __init__(self, say: Say, programs: int, *, clock: Callable[[], float] = time.monotonic) -> None:
        self._say, self._programs, self._clock = say, programs, clock
        self._begun: list[str] = []
        self._packages, self._said = 0, clock()

    def one_more(self, program: str) -> None:
        """Counts a compiled package of this program."""
        if program not in self._begun:
            self._begun.append(program)
        self._packages += 1
        if self._clock() - self._said < _SAY_EVERY:
            return
        self._said = self._clock()
        place = f"program {len(self._begun)} of {max(self._programs, len(self._begun))}"
        self._say(f"compiling {program}, {place} ({self._packages:,} packages so far); the images come after these")


def silent(_event: Event) -> None:
    """An `Emit` that ignores all events."""


def say_through(emit: Emit | None) -> Say:
    return Say(emit or silent)
