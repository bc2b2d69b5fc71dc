"""The bytes that stay free on a disk, and what happens below each figure."""

from __future__ import annotations

import json
import os
from dataclasses import dataclass

LARGEST = 400 * 2**30
"""Reserves are shares of a disk, and a larger disk counts as one of this size."""
EVICTION = 0.15
"""The share below which a kubelet evicts pods, unless the administrator has chosen another."""
UPLOADS = 0.05
"""The further share that uploads leave free."""
MARGIN = 2 * 2**30
"""What can be written before the object store's keeper notices: its instances report every ten seconds."""
CHOSEN = "MLOPS_EVICTION"
"""The variable with the share and the size of a `Threshold`, as a JSON list. Most platforms do not set it."""


@dataclass(frozen=True)
class Threshold:
    """The share of a whole disk, and the bytes, below which the administrator has the kubelets evict pods."""

    share: float = 0
    size: int = 0


@dataclass(frozen=True)
class Reserves:
    """The free bytes at which a disk of `total` bytes changes its state. They are listed from full to empty."""

    total: int
    chosen: Threshold

    @classmethod
    def in_pod(cls, total: int) -> Reserves:
        return cls(total, Threshold(*json.loads(os.environ.get(CHOSEN, "[]"))))

    def part(self, share: float) -> int:
        """Returns this share of the disk, but at most of LARGEST."""
        return round(min(self.total, LARGEST) * share)

    @property
    def eviction(self) -> int:
        """Below this the kubelet may evict pods."""
        return max(self.part(EVICTION), round(self.total * self.chosen.share), self.chosen.size)

    @property
    def writes(self) -> int:
        """Below this no key of the object store can write."""
        return self.eviction + self.part(0.02) + MARGIN

    @property
    def uploads(self) -> int:
        """The disk's reserve. Uploads, data sets and dumps that would take a part of it are refused."""
        return self.eviction + self.part(UPLOADS) + MARGIN

    @property
    def runs(self) -> int:
        """Below this the run that writes is stopped, and the node takes no new runs."""
        return self.uploads + self.part(0.01)

    @property
    def pruning(self) -> int:
        """Below this the caches are pruned."""
        return self.uploads + self.part(0.02)

    @property
    def pruned(self) -> int:
        """Pruning ends here."""
        return self.uploads + self.part(0.04)

    @property
    def warning(self) -> int:
        """Below this an alert fires, and the kubelet deletes unused images."""
        return self.eviction + self.part(EVICTION)
