"""The types of GPUs that the platform has, and the nodes that `--gpus TYPE:N` stands for."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from decimal import Decimal
from itertools import combinations

from mlops_infra.common.json_types import Json
from mlops_infra.errors import InfraError
from mlops_infra.kube.node import GPU_MEMORY, GPU_PRODUCT, Node
from mlops_infra.pod.contract.order import Gpus
from mlops_infra.pod.contract.recipe import Recipe

WHOLE, SHARED = "nvidia.com/gpu", "nvidia.com/gpu.shared"
_HOST_NAME = "kubernetes.io/hostname"
TIME_SLICED = "shared"
"""The type in --gpus that stands for the resource SHARED."""
Used = Mapping[str, Mapping[str, str | int | Decimal]]
"""The requests of the pods on each node."""


@dataclass(frozen=True)
class GpuType:
    """All GPUs of one kind. `name` is empty, and `memory` (MiB) and `free` are None, if they are unknown."""

    name: str
    memory: int | None
    shared: bool
    total: int
    free: int | None
    most_on_a_node: int

    @property
    def text(self) -> str:
        facts = [f"{self.memory / 1024:.0f} GiB"] if self.memory else []
        if self.shared:
            facts.append("shared")
        return f"{self.total} x {self.name or 'unknown type'}" + (f" ({', '.join(facts)})" if facts else "")


def _required(terms: list[Json]) -> Json:
    return {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": terms}}}


def _affinity_for(types: Sequence[GpuType]) -> Json:
    """Returns the part of a pod's affinity that keeps it on the nodes with these types."""
    terms = []
    for kind in types:
        labels = {GPU_PRODUCT: kind.name, GPU_MEMORY: kind.memory}
        equal = [{"key": key, "operator": "In", "values": [str(value)]} for key, value in labels.items() if value]
        terms.append({"matchExpressions": equal})
    return _required(terms)


def affinity_for_node(node: str) -> Json:
    """Returns the part of a pod's affinity that keeps it on one node. The smoke test uses it."""
    terms = [{"matchExpressions": [{"key": _HOST_NAME, "operator": "In", "values": [node]}]}]
    return _required(terms)


def gpu_types(nodes: Sequence[Node], used: Used | None) -> list[GpuType]:
    """Returns the types, those with the least memory first. Only the queue knows what is `used`."""
    counts: dict[tuple[str, int | None, bool], list[tuple[int, int]]] = {}
    for node in nodes:
        memory = node.labels.get(GPU_MEMORY, "")
        is_in_service = node.is_ready and not node.is_cordoned
        for resource in (WHOLE, SHARED):
            if total := int(node.allocatable.get(resource, 0)):
                held = int(Decimal((used or {}).get(node.name, {}).get(resource, 0)))
                key = node.labels.get(GPU_PRODUCT, ""), int(memory) if memory.isdigit() else None, resource == SHARED
                counts.setdefault(key, []).append((total, max(total - held, 0) if is_in_service else 0))
    found = []
    for (name, size, shared), by_node in counts.items():
        totals, free = zip(*by_node, strict=True)
        found.append(GpuType(name, size, shared, sum(totals), None if used is None else sum(free), max(totals)))
    return sorted(found, key=lambda kind: (kind.memory or 0, kind.name, kind.shared))


def choose_gpus(recipe: Recipe, types: Sequence[GpuType]) -> Gpus:
    """Returns how to ask for the GPUs of a recipe. Raises InfraError if no node has their type."""
    # Whole GPUs, unless the platform has only shared ones.
    shared = recipe.gpu_type == TIME_SLICED or (bool(types) and all(kind.shared for kind in types))
    resource = SHARED if shared else WHOLE
    if not (recipe.gpus and recipe.gpu_type):
        return Gpus(resource)
    fitting = [kind for kind in types if kind.shared == shared and fits(recipe.gpu_type, kind)]
    if not fitting:
        raise _no_such_type(recipe.gpu_type, types)
    if recipe.gpu_type == TIME_SLICED:
        return Gpus(resource)
    # The copies of a training wait for each other, so they get one type: a free one, and the smallest that will do.
    needed = recipe.gpus * recipe.nodes
    enough = [kind for kind in fitting if kind.total >= needed and kind.most_on_a_node >= recipe.gpus]
    if recipe.nodes > 1:
        fitting = [min(enough or fitting, key=lambda kind: (kind.free or 0) < needed)]
    return Gpus(resource, _affinity_for(fitting))


def fits(wanted: str, kind: GpuType) -> bool:
    """Whether the type in --gpus stands for this one."""
    if wanted == TIME_SLICED:
        return True
    if size := re.fullmatch(r"(\d+)g(i?b)?", wanted):
        # With gigabytes of 10^9 bytes every GPU has the memory that its data sheet names, also with ECC.
        return (kind.memory or 0) * 2**20 >= int(size[1]) * 10**9
    # `a10` is no A100, but `rtx4090` is a GeForce-RTX-4090.
    words = re.findall(r"[a-z0-9]+", kind.name.lower())
    joined = {"".join(words[start:end]) for start, end in combinations(range(len(words) + 1), 2)}
    return set(re.findall(r"[a-z0-9]+", wanted)) <= joined


def _no_such_type(wanted: str, types: Sequence[GpuType]) -> InfraError:
    remedy = "Choose one of these by a word of its name, or by its minimum memory, such as 24G:1."
    if not types:
        remedy = "Leave out --gpus, or ask your administrator to run `mlops-infra doctor`."
    elif wanted == TIME_SLICED:
        remedy = "None of these is time-sliced. Ask for a whole one: --gpus 1"
    elif not all(kind.name for kind in types):
        remedy = "Give only a number, or ask your administrator to run `mlops-infra up`, which records the types."
    details = "\n".join(kind.text for kind in types) or "The platform has no working GPU."
    return InfraError(
        f"No node has a GPU for --gpus {wanted.upper() if wanted[0].isdigit() else wanted}",
        details=details,
        remedy=remedy,
    )
