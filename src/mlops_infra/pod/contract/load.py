"""What a run's pod uses at the moment. Its agent notes that on the pod, for `mlops ps` and for Kueue's sidecar."""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import asdict, dataclass

LOAD = "mlops/load"
"""The annotation of a pod with its Load."""
STOPPED_AS_IDLE = "mlops/stopped-as-idle"
"""The annotation of a Job that the sidecar has stopped because its GPUs were idle. It has the reason, as a sentence."""
FRESH_SECONDS = 180
"""An older Load counts as missing."""


def notice_seconds(idle_limit: int) -> int:
    """Returns the time between the warning of an idle run and the earliest moment at which it is stopped."""
    return min(idle_limit // 2, 600)


@dataclass(frozen=True)
class GpuLoad:
    """One GPU. `load` is between 0 and 1, the memory is in bytes, and None is a figure that the GPU does not report."""

    uuid: str
    load: float | None
    memory_used: int | None
    memory_total: int | None


@dataclass(frozen=True)
class Load:
    """The figures of one pod at `time`, in seconds since 1970. None and an empty `gpus` stand for "not measured"."""

    time: int
    gpus: tuple[GpuLoad, ...] = ()
    cpus: float | None = None
    memory: int | None = None
    idle_seconds: int = 0
    """How long all its GPUs have been measured as idle, without a gap and without a download."""
    warned_seconds: int | None = None
    """How long ago its log got the warning about this idle time."""

    def to_json(self) -> str:
        return json.dumps(asdict(self), separators=(",", ":"))


def load_of(annotations: Mapping[str, str], now: float) -> Load | None:
    """Returns the Load in a pod's annotations, unless it is missing, old or unreadable. Members can write any text."""
    try:
        noted = json.loads(annotations[LOAD])
        load = Load(
            time=int(noted["time"]),
            gpus=tuple(map(_gpu_load, noted["gpus"])),
            cpus=_number(noted["cpus"]),
            memory=_whole(noted["memory"]),
            idle_seconds=int(noted["idle_seconds"]),
            warned_seconds=_whole(noted["warned_seconds"]),
        )
        is_fresh = abs(now - load.time) <= FRESH_SECONDS
    except (KeyError, TypeError, ValueError, OverflowError, RecursionError):
        return None
    return load if is_fresh else None


def _gpu_load(noted: Mapping[str, float | None]) -> GpuLoad:
    uuid = str(noted["uuid"])[:64]
    return GpuLoad(uuid, _number(noted["load"]), _whole(noted["memory_used"]), _whole(noted["memory_total"]))


def _number(value: float | None) -> float | None:
    """Raises ValueError or OverflowError for NaN and infinity, which JSON cannot carry on."""
    return None if value is None else round(float(value) * 1000) / 1000


def _whole(value: float | None) -> int | None:
    return None if value is None else int(value)
