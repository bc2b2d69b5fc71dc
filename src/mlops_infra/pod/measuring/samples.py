"""Takes one measurement of a program after the other."""

from __future__ import annotations

import time
from dataclasses import dataclass
from pathlib import Path

from mlops_infra.pod.common.environment import ENVIRONMENT
from mlops_infra.pod.common.load_queries import counters_in, gpus_in
from mlops_infra.pod.common.program import Program
from mlops_infra.pod.contract.load import GpuLoad

NETWORK = Path("/proc/net/dev")
"""The counters of the pod, which both containers share."""
_BUSY_CPUS = 0.05
"""Jupyter with an open tab and an idle kernel takes far less."""
_DOWNLOAD = 50_000
"""Bytes a second. The answers of the API and of MLflow to the agent are far fewer."""
_ACKNOWLEDGEMENTS = 0.05
"""An upload, such as that of a checkpoint, receives up to this part of its size."""


@dataclass(frozen=True)
class Sample:
    """One measurement. `time` is monotonic, and None or an empty `gpus` stand for "not measured"."""

    time: float
    gpus: tuple[GpuLoad, ...] = ()
    cpus: float | None = None
    """The mean number of busy CPUs since the last sample."""
    memory: int | None = None
    memory_ceiling: int | None = None
    may_be_fetching: bool = False
    """False if it has been seen neither to download nor to install packages since the last sample."""
    memory_kills: int | None = None

    def is_busy(self, *, shares_gpu: bool) -> bool:
        """Whether the program has computed. The load of a time-sliced GPU may be that of its other holders."""
        if self.cpus is not None and self.cpus >= _BUSY_CPUS:
            return True
        return not shares_gpu and any(gpu.load for gpu in self.gpus)


class Sampler:
    """Measures a program that has this number of GPUs."""

    def __init__(self, program: Program, gpus: int) -> None:
        self._program = program
        self._gpus = gpus
        self._time = 0.0
        self._cpu_seconds: float | None = None
        self._received: float | None = None
        self._installed: list[float] = []

    def take(self) -> Sample:
        counters = counters_in(self._program.query("cgroup"))
        now = time.monotonic()
        seconds = now - self._time
        self._time = now
        cpus = None
        if counters.cpu_seconds is not None and self._cpu_seconds is not None:
            cpus = round(max(counters.cpu_seconds - self._cpu_seconds, 0) / seconds, 3)
        self._cpu_seconds = counters.cpu_seconds
        may_be_fetching = any([self._may_have_downloaded(seconds), self._may_have_installed()])
        gpus = gpus_in(self._program.query("gpus"), self._gpus) if self._gpus else ()
        return Sample(now, gpus, cpus, counters.memory, counters.memory_ceiling, may_be_fetching, counters.memory_kills)

    def _may_have_downloaded(self, seconds: float) -> bool:
        before = self._received
        self._received = _received_bytes()
        return before is None or self._received is None or self._received - before > _DOWNLOAD * seconds

    def _may_have_installed(self) -> bool:
        """Packages from the node's cache need no download."""
        before = self._installed
        try:
            self._installed = [folder.stat().st_mtime for folder in ENVIRONMENT.glob("lib/python*/site-packages")]
        except OSError:
            return True
        return self._installed != before


def _received_bytes() -> float | None:
    """Leaves out the loopback, over which Jupyter, forwarded ports and the log are reached."""
    received = 0.0
    try:
        for line in NETWORK.read_text("ascii").splitlines()[2:]:
            name, _, rest = line.partition(":")
            counters = rest.split()
            if name.strip() != "lo":
                received += int(counters[0]) - int(counters[8]) * _ACKNOWLEDGEMENTS
    except (OSError, ValueError, IndexError):
        return None
    return received
