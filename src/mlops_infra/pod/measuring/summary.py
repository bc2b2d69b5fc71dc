"""The line at the end of a log that says what the program has used of what it has held."""

from __future__ import annotations

import math
from collections import defaultdict
from dataclasses import dataclass

from mlops_infra.common.sizes import bytes_of, size_text
from mlops_infra.pod.contract.recipe import Recipe
from mlops_infra.pod.measuring.samples import Sample

_FOR_FIGURES = 5
_FOR_ADVICE = 40
"""The samples of one minute, and of ten. A shorter run is mostly its own start."""
_LOW_LOAD = 0.3
_UNUSED_GPU_MEMORY = 2**30
"""A process that only looks at a GPU takes less."""


@dataclass
class _Figure:
    """All measured values of one quantity."""

    count: int = 0
    total: float = 0
    peak: float = 0

    def add(self, value: float | None) -> None:
        if value is not None:
            self.count += 1
            self.total += value
            self.peak = max(self.peak, value)

    @property
    def mean(self) -> float:
        return self.total / self.count


class Summary:
    """The samples of one pod. The figures of a time-sliced GPU are also those of its other holders."""

    def __init__(self, recipe: Recipe, *, shares_gpu: bool) -> None:
        self._recipe = recipe
        self._shares_gpu = shares_gpu
        self._count = 0
        self._cpus = _Figure()
        self._memory = _Figure()
        self._memory_ceiling = _Figure()
        self._load = _Figure()
        self._loads = defaultdict[int, _Figure](_Figure)
        self._gpu_memories = defaultdict[int, _Figure](_Figure)
        self._gpu_size = _Figure()

    def add(self, sample: Sample) -> None:
        self._count += 1
        self._cpus.add(sample.cpus)
        self._memory.add(sample.memory)
        self._memory_ceiling.add(sample.memory_ceiling)
        for number, gpu in enumerate(sample.gpus):
            self._load.add(gpu.load)
            self._loads[number].add(gpu.load)
            self._gpu_memories[number].add(gpu.memory_used)
            self._gpu_size.add(gpu.memory_total)

    def line(self, *, has_failed: bool) -> str:
        """Returns nothing for a short program. One that has failed may not have reached its real work."""
        figures = [text for text in (self._gpu_text(), self._cpu_text(), self._memory_text()) if text]
        if self._count < _FOR_FIGURES or not figures:
            return ""
        sentences = [f"used: {'; '.join(figures)}."]
        if self._count >= _FOR_ADVICE and not has_failed and self._recipe.kind == "run":
            sentences += filter(None, (self._gpu_advice(), self._memory_advice()))
        return " ".join(sentences)

    def _is_known(self, figure: _Figure) -> bool:
        """Whether it was measured for most of the time."""
        return figure.count > self._count / 2

    @property
    def _knows_gpus(self) -> bool:
        return bool(self._loads) and all(map(self._is_known, self._loads.values()))

    def _gpu_text(self) -> str:
        if not self._knows_gpus:
            return ""
        name = "GPU" if len(self._loads) == 1 else f"{len(self._loads)} GPUs"
        if self._shares_gpu:
            name = "the whole shared GPU"
        text = f"{name} {self._load.mean:.0%} busy"
        if self._gpu_size.count and all(map(self._is_known, self._gpu_memories.values())):
            peak = max(figure.peak for figure in self._gpu_memories.values())
            text += f", with at most {size_text(peak)} of {size_text(self._gpu_size.peak)}"
            if len(self._loads) > 1:
                text += " each"
        return text

    def _cpu_text(self) -> str:
        if not self._is_known(self._cpus):
            return ""
        held = f" of {self._recipe.cpus:g}" if self._recipe.cpus else ""
        return f"{self._cpus.mean:.1f}{held} CPUs"

    def _memory_text(self) -> str:
        if not self._is_known(self._memory):
            return ""
        if held := bytes_of(self._recipe.memory):
            return f"at most {size_text(self._memory.peak)} of {size_text(held)} of memory"
        return f"at most {size_text(self._memory.peak)} of memory"

    def _gpu_advice(self) -> str:
        if not self._knows_gpus or self._shares_gpu:
            return ""
        held = len(self._loads)
        used = sum(bool(self._loads[n].peak) or self._gpu_memories[n].peak > _UNUSED_GPU_MEMORY for n in range(held))
        if not used:
            return "No GPU was seen at work: check that the program uses CUDA, or leave out --gpus."
        if used < held:
            return f"It used only {used} of its {held} GPUs: ask for fewer, or start a process for each with torchrun."
        # Without --cpus one process is still limited to one CPU.
        has_busy_cpus = self._is_known(self._cpus) and self._cpus.mean >= 0.9 * max(self._recipe.cpus, 1)
        if self._load.peak and self._load.mean < _LOW_LOAD and has_busy_cpus:
            return "The GPU mostly waited while the CPUs were busy: more --cpus and DataLoader workers may help."
        return ""

    def _memory_advice(self) -> str:
        """Goes by the kernel's own peak, because the samples miss a short one."""
        held = bytes_of(self._recipe.memory)
        enough = math.ceil(max(self._memory_ceiling.peak, self._memory.peak) * 1.5 / 2**30)
        if self._is_known(self._memory_ceiling) and held >= 2 * enough * 2**30 + 2**32 and self._recipe.nodes == 1:
            return f"--memory {enough}G would have been enough."
        return ""
