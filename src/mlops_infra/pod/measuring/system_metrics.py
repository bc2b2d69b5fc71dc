"""Logs samples to MLflow, by the names of its own system metrics."""

from __future__ import annotations

import time
from collections import defaultdict
from collections.abc import Mapping

from mlops_infra.pod.common.metric_names import ONLY_OF_MLFLOW
from mlops_infra.pod.common.tracking import Tracking
from mlops_infra.pod.measuring.samples import Sample

_PART_OF_AGE = 1 / 120
_LONGEST_PAUSE = 900
"""A point is the mean over that part of the run's age, up to so many seconds. Four weeks then have 3,200 points."""


class SystemMetrics:
    """The metrics of one pod. `rank` is None unless the run has several."""

    def __init__(self, tracking: Tracking, run: str, rank: str | None) -> None:
        self._tracking = tracking
        self._run = run
        self._prefix = "system/" if rank is None else f"system/rank_{rank}/"
        self._created = time.time()
        self._values = defaultdict[str, list[float]](list)
        self._began: float | None = None
        self._due = 0.0

    def add(self, sample: Sample) -> None:
        """Raises RequestError, and that point is then left out. The first sample waits for the second."""
        for name, value in _values_of(sample).items():
            self._values[name].append(value)
        if self._began is None:
            self._began = sample.time
        elif sample.time >= self._due and self._values:
            self._due = sample.time + min((sample.time - self._began) * _PART_OF_AGE, _LONGEST_PAUSE)
            means = {name: round(sum(values) / len(values), 1) for name, values in self._values.items()}
            self._values.clear()
            self._log(means)

    def _log(self, values: Mapping[str, float]) -> None:
        run = self._tracking.get("runs/get", run_id=self._run)["run"]
        for metric in run["data"].get("metrics", ()):
            if metric["key"] == self._prefix + ONLY_OF_MLFLOW and int(metric["timestamp"]) / 1000 > self._created:
                return  # The program logs the same names, with figures for the whole node.
        now = int(time.time() * 1000)
        # With seconds as steps, a later pod goes on where this one ends, and a chart by steps is one by time.
        step = max(now - int(run["info"]["start_time"]), 0) // 1000
        metrics = [
            {"key": self._prefix + name, "value": value, "timestamp": now, "step": step}
            for name, value in values.items()
        ]
        self._tracking.post("runs/log-batch", run_id=self._run, metrics=metrics)


def _values_of(sample: Sample) -> dict[str, float]:
    """MLflow's megabyte has a million bytes."""
    values = {}
    if sample.cpus is not None:
        values["cpu_utilization_percentage"] = sample.cpus * 100
    if sample.memory is not None:
        values["system_memory_usage_megabytes"] = sample.memory / 1e6
    for number, gpu in enumerate(sample.gpus):
        if gpu.load is not None:
            values[f"gpu_{number}_utilization_percentage"] = gpu.load * 100
        if gpu.memory_used is not None:
            values[f"gpu_{number}_memory_usage_megabytes"] = gpu.memory_used / 1e6
            if gpu.memory_total:
                values[f"gpu_{number}_memory_usage_percentage"] = gpu.memory_used / gpu.memory_total * 100
    return values
