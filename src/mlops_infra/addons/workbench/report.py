"""What the node keeper has last measured on a node. pod/node_keeper.py writes it."""

from __future__ import annotations

import json
from dataclasses import dataclass

from mlops_infra.addons.workbench.host import REPORTS
from mlops_infra.common.sizes import size_text
from mlops_infra.core import ReadText
from mlops_infra.phases.addon.team_volumes import CACHE
from mlops_infra.pod.contract.reserves import LARGEST

__all__ = ["REPORT", "Cache", "CacheDisk", "Report"]

REPORT = ReadText(f"{REPORTS}/caches.json")
_NOTABLE, _ROOMY = 0.02, 0.35
"""The part of a disk from which its caches are worth naming, and the free part from which nobody asks about it."""


@dataclass(frozen=True, slots=True)
class Cache:
    """The bytes of one namespace. `spared`: the largest entries that could not be deleted, each with the reason."""

    namespace: str
    size: int
    unsaved: int
    spared: list[str]

    @property
    def whole_size(self) -> int:
        return self.size + self.unsaved


@dataclass(frozen=True, slots=True)
class CacheDisk:
    """A file system after pruning. `missing`: the bytes that its reserve lacks. The largest cache is first."""

    free: int
    total: int
    missing: int
    lacks_inodes: bool
    caches: tuple[Cache, ...]

    @property
    def size(self) -> int:
        return sum(cache.whole_size for cache in self.caches)

    @property
    def has_notable_caches(self) -> bool:
        """Whether the disk is getting full, and its caches are a part of the reason."""
        counted = min(self.total, LARGEST)
        return self.free < counted * _ROOMY and self.size >= counted * _NOTABLE

    @property
    def is_held_by_caches(self) -> bool:
        """Whether the disk stays below its reserve, and what had to stay in the caches is a part of the reason."""
        if self.lacks_inodes and any(cache.spared for cache in self.caches):
            return True
        return self.missing > 0 and (self.has_notable_caches or self.size >= self.missing)

    @property
    def summary(self) -> str:
        parts = ", ".join(
            f"{cache.namespace} {size_text(cache.whole_size)}" for cache in self.caches if cache.whole_size
        )
        return f"the caches of mlops take {size_text(self.size)} in {CACHE} ({parts})"


@dataclass(frozen=True, slots=True)
class Report:
    """`time`: seconds since 1970, by the node's clock."""

    time: float
    disks: tuple[CacheDisk, ...]

    @classmethod
    def of(cls, text: str) -> Report | None:
        """None for a text that is no report, as after a power cut."""
        try:
            stored = json.loads(text)
            disks = []
            for disk in stored["disks"]:
                caches = sorted((Cache(**cache) for cache in disk["caches"]), key=lambda cache: -cache.whole_size)
                disks.append(CacheDisk(**disk | {"caches": tuple(caches)}))
            return cls(float(stored["time"]), tuple(disks))
        except ValueError, KeyError, TypeError:
            return None
