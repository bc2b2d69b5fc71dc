"""A snapshot in the making, with what it holds back and leaves out."""

from __future__ import annotations

from dataclasses import dataclass, field

from mlops_infra.pod.saving.copying import Failures
from mlops_infra.pod.snapshots.snapshot import Entry


@dataclass
class Draft(Failures):
    """A snapshot whose files are in packs."""

    entries: dict[str, Entry] = field(default_factory=dict)
    held_back: set[str] = field(default_factory=set)
    """The paths that have their previous state in it."""
    left_out: dict[str, str] = field(default_factory=dict)
    postponed: set[str] = field(default_factory=set)
    """The small files that wait for the next portion."""
    waiting: set[str] = field(default_factory=set)
    """The whole files and folders that wait, because of `obstacle`."""
    obstacle: str = ""
    skipped: dict[str, str] = field(default_factory=dict)
    """By path, why scratch data keeps its previous state. Nothing waits for it."""
    deferred: set[str] = field(default_factory=set)
    """The scratch data that waits for the next portion."""

    @property
    def has_next_portion(self) -> bool:
        return bool(self.postponed or self.deferred)
