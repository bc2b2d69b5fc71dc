"""Which entries leave the caches: those beyond a cache's limit, and those that take the reserve of their disk."""

from __future__ import annotations

import os
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

from mlops_infra.pod.node_cache.cache_contents import CacheEntry, Contents, Kind

_RESERVE, _MARGIN = 0.2, 2 * 2**30
"""The part of a disk, and the bytes beyond it, that must be free for the object store to take uploads. These are the
figures of addons/ml/programs/keeper/garage.py. The kubelet evicts pods only later."""
_EARLY, _ENOUGH = 0.02, 0.04
"""The further parts of the disk at which pruning starts and ends, so that the store does not stop meanwhile."""
_STOPS_RUNS = 0.01
"""The further part at which a run that fills the disk is stopped, so that its files can stay."""
_EVICTION = 0.16
"""The kubelet evicts pods when a little less of a disk is free."""
_FREE_INODES = 0.1
"""The kubelet evicts pods at half of this."""


@dataclass(frozen=True)
class Disk:
    """The bytes of a file system, and whether it runs out of inodes."""

    free: int
    total: int
    lacks_inodes: bool = False

    @classmethod
    def of(cls, folder: Path) -> Disk:
        status = os.statvfs(folder)
        lacks_inodes = status.f_favail < status.f_files * _FREE_INODES
        return cls(status.f_bavail * status.f_frsize, status.f_blocks * status.f_frsize, lacks_inodes)

    @property
    def room(self) -> int:
        """The bytes that fit before the reserve is touched. Negative if it is."""
        return int(self.free - self.total * _RESERVE) - _MARGIN

    @property
    def room_for_runs(self) -> int:
        return self.room - int(self.total * _STOPS_RUNS)

    @property
    def room_before_eviction(self) -> int:
        return int(self.free - self.total * _EVICTION)

    @property
    def is_below_reserve(self) -> bool:
        return self.room < 0 or self.lacks_inodes

    @property
    def needs_pruning(self) -> bool:
        return self.room < self.total * _EARLY or self.lacks_inodes


def keep_within(limit: int, cache: Contents) -> None:
    """Deletes leftovers, and then what was not used for the longest time, until the cache has at most `limit` bytes."""
    for entry in cache.entries:
        if entry.is_leftover:
            cache.delete(entry)
    for _, entry in _oldest_first([cache]):
        if cache.size <= limit:
            return
        cache.delete(entry)


def restore_reserve(caches: Sequence[Contents]) -> None:
    """Deletes what was not used for the longest time in these caches, which share a disk, until it has room again."""
    disk = Disk.of(caches[0].root)
    if not disk.needs_pruning:
        return
    # Counted, and not asked again: XFS and Btrfs report freed space late.
    wanted = sum(cache.size for cache in caches) + disk.room - disk.total * _ENOUGH
    for cache, entry in _oldest_first(caches):
        if sum(cache.size for cache in caches) <= wanted and not Disk.of(cache.root).lacks_inodes:
            return
        cache.delete(entry)


def _oldest_first(caches: Sequence[Contents]) -> Iterator[tuple[Contents, CacheEntry]]:
    """Yields the entries in the order of their deletion. The caller tries each before it asks for the next.

    Environments are hard links to uv's files, so they free little before these go. While uv's stay, they come last.
    """
    of_uv = {cache.root: entry for cache in caches for entry in cache.entries if entry.kind is Kind.UV}
    entries = [(cache, entry) for cache in caches for entry in cache.entries]
    postponed = []
    for cache, entry in sorted(entries, key=lambda pair: pair[1].used):
        if entry.kind is Kind.ENVIRONMENT and (uv := of_uv.get(cache.root)):
            yield cache, uv
            if uv in cache.spared:
                postponed.append((cache, entry))
                continue
        yield cache, entry
    yield from postponed
