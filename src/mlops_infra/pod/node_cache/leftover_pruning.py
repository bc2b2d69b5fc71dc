"""Deletes the folders of saved pods that stay only for their leftovers, the oldest first, when the room is needed."""

from __future__ import annotations

import time
from collections.abc import Iterable
from contextlib import closing, suppress
from pathlib import Path

from mlops_infra.pod.node_cache.guarded_walk import TO_READ, entered, erase, size_of
from mlops_infra.pod.node_cache.leftovers import keep_only_small_results
from mlops_infra.pod.node_cache.pruning import Disk
from mlops_infra.pod.snapshots.home import LEFTOVERS
from mlops_infra.pod.snapshots.spool import SAVED, Spool

_PROTECTED_SECONDS = 86400
"""For this long, leftovers go only if the disk itself needs their room."""


def prune_leftovers(runs: Path, limit: int) -> list[str]:
    """Deletes old leftovers in a namespace's folder `runs` while they exceed both `limit` and the disk's free bytes.

    They would then take most of the room that an object store on the same disk could use. Returns their pods.
    """
    times = _times_of_spools([runs])
    if not times:
        return []
    free = Disk.of(runs).free
    total = sum(map(size_of, times))
    deleted = []
    for place, moment in times.items():
        if total > max(limit, free) and time.time() > moment + _PROTECTED_SECONDS and (freed := _prune(place)):
            total -= freed
            free += freed
            deleted.append(place.name)
    return deleted


def free_room(roots: Iterable[Path], wanted: int = 0) -> list[str]:
    """Frees `wanted` bytes, and inodes if their disk lacks them. Returns the pods whose folders it has deleted."""
    deleted = []
    for place in _times_of_spools(roots):
        if wanted <= 0 and not Disk.of(place.parent).lacks_inodes:
            break
        # Counted, and not asked again: XFS and Btrfs report freed space late.
        if freed := _prune(place):
            wanted -= freed
            deleted.append(place.name)
    return deleted


def size_of_leftovers(runs: Path) -> int:
    return sum(map(size_of, _times_of_spools([runs])))


def _times_of_spools(roots: Iterable[Path]) -> dict[Path, float]:
    """Returns when each saved spool has got its leftovers, the oldest first."""
    times = {}
    for root in roots:
        for file in root.glob(f"*/{LEFTOVERS}"):
            with suppress(OSError):
                if not file.parent.is_symlink() and file.with_name(SAVED).exists():
                    times[file.parent] = file.lstat().st_mtime
    return dict(sorted(times.items(), key=lambda item: item[1]))


def _prune(place: Path) -> int:
    """Returns the freed bytes. There are none if another process has the spool, as `mlops pull --unsaved` does."""
    try:
        with closing(Spool(place)) as spool, entered(place.parent, (), TO_READ) as root:
            before = size_of(place)
            if keep_only_small_results(spool.folder):
                return before - size_of(place)
            return erase(root, place.name, [])
    except (OSError, ValueError, LookupError, TypeError):
        return 0
