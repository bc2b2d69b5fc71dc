"""Stops the run that takes the reserve of its node's disk. The kubelet does not count the folders of runs."""

from __future__ import annotations

import os
from collections.abc import Callable, Mapping
from contextlib import suppress
from pathlib import Path

from mlops_infra.common.sizes import size_text
from mlops_infra.pod.node_cache.guarded_walk import size_of
from mlops_infra.pod.node_cache.prepared import PREPARED
from mlops_infra.pod.node_cache.pruning import Disk
from mlops_infra.pod.snapshots.spool import ENDING, SAVED, STOP, pinned

_LEAST_GROWTH = 0.005
"""The part of the disk that a run must have added to be stopped for making the disk short."""
_MOST_GROWTH = 0.02
"""The part of the disk that runs may add while it is short, whatever has filled it. So they can still end."""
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
        self._sizes_when_short: dict[Path, int] | None = None

    def size_of(self, namespace: str) -> int:
        """Returns what its unsaved folders took at the last look."""
        return sum(size for place, size in self._sizes.items() if place.parent == self._roots.get(namespace))

    def is_shrinking(self) -> bool:
        """Whether the disk has no room for runs, and has lost more since the last look."""
        if not self._roots:
            return False
        disk = self._disk()
        return disk.room_for_runs < 0 and disk.free < self._free - disk.reserves.part(_LEAST_GROWTH / 5)

    def _disk(self) -> Disk:
        return Disk.of(next(iter(self._roots.values())))

    def look(self) -> None:
        """Measures the folders, and stops the run that has grown most if the disk is short."""
        if not self._roots:
            return
        places = [place for root in self._roots.values() for place in root.iterdir() if place.name != PREPARED]
        self._sizes = {place: size_of(place) for place in places if not (place / SAVED).exists()}
        disk = self._disk()
        self._free = disk.free
        if disk.room_for_runs >= 0:
            self._sizes_when_short = None
            if self._free_before is None or not disk.needs_pruning:
                self._sizes_before = self._sizes
                self._free_before = disk.free
            return
        if self._sizes_when_short is None:
            self._sizes_when_short = self._sizes
        if writer := self._culprit(disk) or self._writer(disk, self._sizes_when_short):
            self._stop(writer)
            self._sizes_before = self._sizes
            self._free_before = disk.free

    def _culprit(self, disk: Disk) -> Path | None:
        """Returns the run that has grown most, if runs have taken the room that the disk has lost."""
        if self._free_before is None:
            return None
        growth = self._growth_since(self._sizes_before)
        running = _of_running(growth)
        if max(running.values(), default=0) < disk.reserves.part(_LEAST_GROWTH):
            return None
        if sum(growth.values()) < (self._free_before - disk.free) * _LEAST_SHARE:
            return None
        return max(running, key=running.__getitem__)

    def _writer(self, disk: Disk, sizes_when_short: Mapping[Path, int]) -> Path | None:
        """Returns the run that has grown most, if runs keep writing to a disk that is short."""
        running = _of_running(self._growth_since(sizes_when_short))
        if sum(running.values()) <= disk.reserves.part(_MOST_GROWTH):
            return None
        return max(running, key=running.__getitem__)

    def _growth_since(self, sizes: Mapping[Path, int]) -> dict[Path, int]:
        return {place: size - sizes.get(place, 0) for place, size in self._sizes.items()}

    def _stop(self, place: Path) -> None:
        self._say(f"stopping {place.name!a}, which fills the disk with {size_text(self._sizes[place])}")
        with suppress(FileExistsError, FileNotFoundError, NotADirectoryError), pinned(place) as folder:
            os.close(os.open(folder / STOP, os.O_WRONLY | os.O_CREAT | os.O_EXCL))


def _of_running(growth: Mapping[Path, int]) -> dict[Path, int]:
    return {place: size for place, size in growth.items() if not any((place / end).exists() for end in (ENDING, STOP))}
