"""The names of a run's metrics: which of them are the agent's, and how those of several trainings are told apart."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import TypeVar

_Value = TypeVar("_Value")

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


def with_training(earlier: Mapping[str, _Value], values: Mapping[str, _Value], number: str) -> dict[str, _Value]:
    """Returns the metrics or parameters of a command with those of a later training. No earlier value is replaced."""
    merged = dict(earlier)
    for name, value in values.items():
        if name in earlier:
            merged[f"{name} (training {number})"] = value
        else:
            merged[name] = value
    return merged
