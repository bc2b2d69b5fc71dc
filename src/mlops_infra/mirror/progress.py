"""Progress events and errors of the mirror."""

from __future__ import annotations

import time
from collections.abc import Collection, Iterator
from contextlib import contextmanager
from dataclasses import replace
from typing import Any

from mlops_infra.core import Activity, Emit, Event, EventKind
from mlops_infra.errors import InfraError

__all__ = ["BUILD_AGAIN", "Compiling", "MirrorError", "Say", "say_through", "silent"]

BUILD_AGAIN = "mlops-infra mirror build; for the lab: mlops-infra --lab mirror build"


class MirrorError(InfraError):
    """The mirror could not be built or served."""


class Say:
    """Reports the work on a mirror. Within `working` a call names the current activity; outside it is a note."""

    def __init__(self, emit: Emit) -> None:
        self._emit = emit
        self._activity: Activity | None = None

    def __call__(self, text: str) -> None:
        if self._activity is None:
            self.note(text)
        else:
            self._update(text=text)

    def note(self, text: str) -> None:
        """Emits a line that stays on the screen, for what the user has to know."""
        self._emit(Event(at=time.time(), kind=EventKind.NOTE, host="mirror", text=text))

    @contextmanager
    def working(self) -> Iterator[None]:
        """The time in which progress is shown."""
        self._activity = Activity(at=time.time(), kind=EventKind.ACTION, host="mirror")
        self._update()
        try:
            yield
        finally:
            self._update(is_last=True)
            self._activity = None

    def count(self, counted: str, done: int, total: int) -> None:
        self._update(counted=counted, done=done, total=total)

    def each[Item](self, counted: str, items: Collection[Item]) -> Iterator[Item]:
        """Yields the items, and counts those that are done."""
        for done, item in enumerate(items):
            self.count(counted, done, len(items))
            yield item
        self.count("", 0, 0)

    def add_received(self, size: int) -> None:
        """Counts downloaded bytes."""
        if self._activity is not None:
            self._update(received=self._activity.received + size)

    def _update(self, **changes: Any) -> None:
        if self._activity is not None:
            self._activity = replace(self._activity, at=time.time(), **changes)
            self._emit(self._activity)


class Compiling:
    """Says which of the programs is being compiled.

    It tells no time: a program that needs its own libraries takes ten times as long, and that shows only then.
    """

    def __init__(self, say: Say, programs: int) -> None:
        self._say = say
        self._programs = programs
        self._begun: list[str] = []
        self._packages = 0

    def one_more(self, program: str) -> None:
        """Counts a compiled package of this program."""
        if program not in self._begun:
            self._begun.append(program)
        self._packages += 1
        self._say.count("programs", len(self._begun) - 1, max(self._programs, len(self._begun)))
        self._say(f"compiling {program} ({self._packages:,} packages so far)")


def silent(_event: Event) -> None:
    """An `Emit` that ignores all events."""


def say_through(emit: Emit | None) -> Say:
    return Say(emit or silent)
