"""Where a run's pods are and what they use, as their agents have noted it."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Any, TypeVar

from mlops_infra.common.json_types import Json
from mlops_infra.pod.contract.jobs import RANK, is_leaving
from mlops_infra.pod.contract.load import load_of

_Number = TypeVar("_Number", int, float)


def load_fields(pods: Sequence[Json], size: int, now: float) -> dict[str, Any]:
    """Returns the fields of a Run about its nodes and its load. `size` is the number of pods that it should have.

    The figures are for the whole run, so there are none unless each of its pods has some.
    """
    placed = sorted((pod for pod in pods if pod["spec"].get("nodeName") and not is_leaving(pod)), key=_rank_order)
    fields: dict[str, Any] = {"node": ",".join(dict.fromkeys(pod["spec"]["nodeName"] for pod in placed))}
    loads = [load for pod in placed if (load := load_of(pod["metadata"].get("annotations", {}), now))]
    if not loads or len(loads) < size:
        return fields
    if cpus := _total(load.cpus for load in loads):
        cpus = round(cpus, 3)
    fields["cpus_used"] = cpus
    fields["memory_used"] = _total(load.memory for load in loads)
    if all(load.gpus for load in loads):
        gpus = [gpu for load in loads for gpu in load.gpus]
        if (busy := _total(gpu.load for gpu in gpus)) is not None:
            fields["gpu_load"] = round(min(max(busy / len(gpus), 0.0), 1.0), 3)
        fields["gpu_memory"] = _total(gpu.memory_used for gpu in gpus)
        fields["gpu_memory_total"] = _total(gpu.memory_total for gpu in gpus)
    fields["idle_seconds"] = max(min(load.idle_seconds for load in loads), 0)
    fields["is_idle"] = all(load.warned_seconds is not None for load in loads)
    return fields


def _rank_order(pod: Json) -> str:
    return str(pod["metadata"].get("annotations", {}).get(RANK, "")).zfill(6)


def _total(figures: Iterable[_Number | None]) -> _Number | None:
    """Returns their sum, unless one of them is not measured."""
    listed = list(figures)
    if None in listed:
        return None
    return sum(figure for figure in listed if figure is not None)
