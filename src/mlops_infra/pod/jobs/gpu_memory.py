"""The memory that a run with GPUs requests without --memory.

A node that runs short of memory first ends the pod that exceeds its request most. With a request in proportion to its
GPUs, a run that takes no more than its part is spared.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import replace

from mlops_infra.common.json_types import Json
from mlops_infra.common.sizes import bytes_of
from mlops_infra.pod.contract.order import Gpus
from mlops_infra.pod.contract.recipe import Recipe

_MIB = 2**20
_AGENT = 64 * _MIB
_PLAIN_RUN = 1024 * _MIB + _AGENT
"""What the pod of a run without GPUs requests."""
_UNKNOWN_PLATFORM = 8192 * _MIB
"""What the platform's own pods are taken to request on a node, where no queue publishes that."""
MOST_PER_GPU = {"nvidia.com/gpu": 64 * 2**30, "nvidia.com/gpu.shared": 16 * 2**30}
"""What a GPU counts as in the queue's fair shares. With more, memory would decide whose turn it is."""


def with_memory(gpus: Gpus, recipe: Recipe, nodes: Iterable[Json], board: Json) -> Gpus:
    """Adds the request with which each node that the run may get can still fill all its GPUs.

    `board` is what the queue has published, if there is one.
    """
    if not recipe.gpus:
        return gpus
    eligible = [node for node in nodes if _count(node, gpus) >= recipe.gpus and _has_type(node, gpus)]
    shares = [_share_of(node, gpus, board.get("platform", {})) for node in eligible]
    if not shares:
        return replace(gpus, memory="")
    request = recipe.gpus * min(*shares, MOST_PER_GPU[gpus.resource]) - _AGENT
    return replace(gpus, memory=f"{max(int(request // _MIB), 16)}Mi")


def _share_of(node: Json, gpus: Gpus, platform: Mapping[str, Json]) -> float:
    """Returns the bytes for each GPU of a node: together half of what the platform leaves."""
    total = bytes_of(node["status"]["allocatable"].get("memory", ""))
    if own := platform.get(node["metadata"]["name"]):
        room = total - bytes_of(str(own.get("memory", "")))
    else:
        room = total - min(_UNKNOWN_PLATFORM, total / 2)
    count = _count(node, gpus)
    # On a small node a run gets as much as one without GPUs, as long as one of those still fits.
    return max(room / 2 / count, min(_PLAIN_RUN, (room - _PLAIN_RUN) / count))


def _count(node: Json, gpus: Gpus) -> int:
    return int(node["status"].get("allocatable", {}).get(gpus.resource, 0))


def _has_type(node: Json, gpus: Gpus) -> bool:
    if not gpus.node_terms:
        return True
    labels = node["metadata"].get("labels", {})
    return any(
        all(labels.get(rule["key"]) in rule["values"] for rule in term["matchExpressions"]) for term in gpus.node_terms
    )
