"""Counts how long a pod's GPUs have been idle, and warns. Kueue's sidecar decides whether the run is stopped."""

from __future__ import annotations

from collections.abc import Callable

from mlops_infra.common.durations import span_text
from mlops_infra.pod.contract.load import notice_seconds
from mlops_infra.pod.contract.recipe import Recipe
from mlops_infra.pod.measuring.samples import Sample

_LONGEST_GAP = 120
"""The most seconds between two samples that count as measured."""


class IdleGpus:
    """The present stretch of samples in which no GPU has worked."""

    def __init__(self, recipe: Recipe, say: Callable[[str], None]) -> None:
        self._recipe = recipe
        self._say = say
        self._last = Sample(0)
        self._since = 0.0
        self._warned: float | None = None
        self.has_ever_warned = False

    @property
    def seconds(self) -> int:
        return int(self._last.time - self._since)

    @property
    def warned_seconds(self) -> int | None:
        return None if self._warned is None else int(self._last.time - self._warned)

    def add(self, sample: Sample, limit: int) -> None:
        """`limit` is the platform's `idle_gpus` at present."""
        if not _is_idle_between(self._last, sample):
            self._since = sample.time
        self._last = sample
        if not limit or self.seconds < limit or self._recipe.launches:
            if self._warned is not None:
                self._say("the warning about idle GPUs no longer applies")
            self._warned = None
        elif self._warned is None:
            self._say(self._warning(limit))
            self._warned = sample.time
            self.has_ever_warned = True

    def _warning(self, limit: int) -> str:
        recipe = self._recipe
        whose = "this node's" if recipe.nodes > 1 else f"this {recipe.kind}'s"
        which = "those of all nodes" if recipe.nodes > 1 else "they"
        return (
            f"{whose} GPUs have been idle for {span_text(self.seconds)}. If {which} stay idle for another "
            f"{span_text(notice_seconds(limit))}, the {recipe.kind} is stopped with its files saved, "
            "but only if somebody waits for these GPUs. Half a minute of work on one of them prevents that."
        )


def _is_idle_between(first: Sample, second: Sample) -> bool:
    if not second.gpus or second.may_be_fetching or second.time - first.time > _LONGEST_GAP:
        return False
    # A change in a GPU's memory is work too.
    return first.gpus == second.gpus and all(gpu.load == 0 for gpu in second.gpus)
