"""Which entries leave the caches: those beyond a cache's limit, and those that take the reserve of their disk."""

from __future__ import annotations

import os
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

from mlops_infra.pod.contract.reserves import Reserves
from mlops_infra.pod.node_cache.cache_contents import CacheEntry, Contents, Kind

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
    def reserves(self) -> Reserves:
        return Reserves.in_pod(self.total)

    @property
    def room(self) -> int:
        """The bytes that fit before the reserve is touched. Negative if it is."""
        return self.free - self.reserves.uploads

    @property
    def room_for_runs(self) -> int:
        return self.free - self.reserves.runs

    @property
    def is_below_reserve(self) -> bool:
        return self.room < 0 or self.lacks_inodes

    @property
    def is_short(self) -> bool:
        """Whether it has no room for runs."""
        return self.room_for_runs < 0 or self.lacks_inodes

    @property
    def needs_pruning(self) -> bool:
        return self.free < self.reserves.pruning or self.lacks_inodes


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
    wanted = sum(cache.size for cache in caches) + disk.free - disk.reserves.pruned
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
