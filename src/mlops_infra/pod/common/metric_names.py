"""Tells the system metrics that the agent logs to MLflow from those of a program."""

from __future__ import annotations

import re
from collections.abc import Mapping

ONLY_OF_MLFLOW = "disk_usage_percentage"
"""A system metric that MLflow's own monitor logs, and the agent does not."""
_OF_THE_AGENT = re.compile(
    r"system/(rank_\d+/)?"
    r"(cpu_utilization_percentage|system_memory_usage_megabytes|gpu_\d+_(utilization_percentage|memory_usage_\w+))"
)


def programs_metrics(metrics: Mapping[str, float]) -> dict[str, float]:
    """Returns those of a run's metrics that its program has logged."""
    if f"system/{ONLY_OF_MLFLOW}" in metrics:
        return dict(metrics)
    return {key: value for key, value in metrics.items() if not _OF_THE_AGENT.fullmatch(key)}
