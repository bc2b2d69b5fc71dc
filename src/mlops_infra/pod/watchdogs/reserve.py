"""Stops the run that takes the reserve of its node's disk. The kubelet does not count the folders of runs."""

from __future__ import annotations

import os
from collections.abc import Callable, Mapping
from contextlib import suppress
from pathlib import Path

from mlops_infra.pod.common.text import size_text
from mlops_infra.pod.node_cache.guarded_walk import TO_READ, entered, walk
from mlops_infra.pod.node_cache.pruning import Disk
from mlops_infra.pod.snapshots.spool import ENDING, SAVED, STOP, pinned

_LEAST_GROWTH = 0.005
"""The part of the disk that a run must have added to be stopped."""
_LEAST_SHARE = 0.25
"""The part of the lost room that runs must have taken. The store may have several copies of their files beside them."""


class ReserveWatch:
    """Watches the folders of runs. `roots` has the folder of each namespace; they are all on one disk."""

    def __init__(self, roots: Mapping[str, Path], say: Callable[[str], None]) -> None:
        self._roots = roots
        self._say = say
        self._sizes: dict[Path, int] = {}
        self._free = 0
        self._sizes_before: dict[Path, int] = {}
        self._free_before: int | None = None
        """These two are from the last time when the disk had room, or when a run was stopped."""

    def size_of(self, namespace: str) -> int:
        """Returns what its unsaved folders took at the last look."""
        return sum(size for place, size in self._sizes.items() if place.parent == self._roots.get(namespace))

    def is_shrinking(self) -> bool:
        """Whether the disk has no room for runs, and has lost more since the last look."""
        if not self._roots:
            return False
        disk = self._disk()
        return disk.room_for_runs < 0 and disk.free < self._free - disk.total * _LEAST_GROWTH / 5

    def _disk(self) -> Disk:
        return Disk.of(next(iter(self._roots.values())))

    def look(self) -> None:
        """Measures the folders, and stops the run that has grown most if runs have used up the disk's room."""
        if not self._roots:
            return
        places = [place for root in self._roots.values() for place in root.iterdir()]
        self._sizes = {place: _size_of(place) for place in places if not (place / SAVED).exists()}
        disk = self._disk()
        self._free = disk.free
        if self._free_before is not None and disk.needs_pruning:
            if disk.room_for_runs >= 0:
                return
            growth = {place: size - self._sizes_before.get(place, 0) for place, size in self._sizes.items()}
            running = {place: size for place, size in growth.items() if not (place / ENDING).exists()}
            if max(running.values(), default=0) < disk.total * _LEAST_GROWTH:
                return
            if sum(growth.values()) >= (self._free_before - disk.free) * _LEAST_SHARE:
                self._stop(max(running, key=running.__getitem__))
        self._sizes_before = self._sizes
        self._free_before = disk.free

    def _stop(self, place: Path) -> None:
        self._say(f"stopping {place.name!a}, which fills the disk with {size_text(self._sizes[place])}")
        with suppress(FileExistsError, FileNotFoundError, NotADirectoryError), pinned(place) as folder:
            os.close(os.open(folder / STOP, os.O_WRONLY | os.O_CREAT | os.O_EXCL))


def _size_of(place: Path) -> int:
    with entered(place.parent, (), TO_READ) as root:
        return sum(found.status.st_blocks * 512 for found in walk(root, place.name, 0, []))
