"""The space on the volumes of the ML stores, and whether objects fit into a new store."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass

from mlops_infra.addons.ml.object_store import store_of_claim
from mlops_infra.common.sizes import size_text
from mlops_infra.errors import InfraError
from mlops_infra.kube.objects import quantity
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.eviction import reserves_of
from mlops_infra.model.sections.ml import Ml

__all__ = ["Space", "check_room", "parse_space", "space_of"]


@dataclass(frozen=True, slots=True)
class Space:
    """The bytes that a volume uses, and the free and the total bytes of its disk."""

    used: int
    free: int
    total: int

    def room_in(self, cluster: Cluster) -> int:
        """The bytes that Garage would still take on this disk."""
        return self.free - reserves_of(cluster, self.total).uploads


def parse_space(text: str) -> dict[str, Space]:
    """The output of the tool's command `space`, by claim. A volume that could not be measured is missing."""
    lines = (words for words in map(str.split, text.splitlines()) if len(words) == 4)
    return {claim: Space(*(int(n) * 1024 for n in sizes)) for claim, *sizes in lines if all(map(str.isdigit, sizes))}


def space_of(store: str, text: str) -> list[Space]:
    """The same for the instances of one object store."""
    return [one for claim, one in parse_space(text).items() if store_of_claim(claim) == store]


def check_room(size: int, ml: Ml, rooms: Iterable[int]) -> None:
    """Raises InfraError unless objects of this size fit into `ml.volume`, and into the room on each disk."""
    brief = f"The objects take up to {size_text(size)}"
    if size > quantity(ml.volume):
        raise InfraError(f"{brief}, more than `ml.volume`, which Garage enforces", remedy="Raise it in cluster.yaml.")
    if size > (least := max(min(rooms, default=size), 0)):
        raise InfraError(
            f"{brief}, and a node has room for only {size_text(least)}",
            cause="Garage leaves the reserve of each disk free",
            remedy="Free some space: mlops-infra ml status shows the disks.",
        )
