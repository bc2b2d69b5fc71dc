"""The metrics of a run and of a sweep, in the form that the page draws."""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from dataclasses import asdict
from itertools import groupby
from threading import Lock

from mlops_infra.client.runs.reports import json_number, logged_by
from mlops_infra.client.runs.runs import Run
from mlops_infra.common.json_types import Json
from mlops_infra.pod.common.tracking import Tracking, metric_value
from mlops_infra.pod.jobs.trials import Trial

STRETCHES = 400
"""A long metric is drawn by the extremes of so many stretches."""
_PAGE_SIZE = 5000


def list_metrics(tracking: Tracking, experiments: Sequence[str], run: Run) -> Json:
    """Returns the parameters, and the last point of each metric, also of MLflow runs that the program has started."""
    logged = logged_by(tracking, experiments, run)
    metrics = []
    for recorded in logged.mlflow_runs:
        info = recorded["info"]
        source = "" if info["run_id"] == run.run else info.get("run_name", "")
        for metric in recorded["data"].get("metrics", ()):
            metrics.append({"key": metric["key"], "run": info["run_id"], "source": source, "last": _point(metric)})
    metrics.sort(key=lambda metric: (metric["source"], metric["key"]))
    return {"metrics": metrics, "parameters": logged.parameters}


class Curve:
    """The points of one metric. MLflow's own sampling would drop spikes, so all are read, and full pages only once."""

    def __init__(self, tracking: Tracking, mlflow_run: str, key: str) -> None:
        self._tracking = tracking
        self._asked: Json = {"run_id": mlflow_run, "metric_key": key, "max_results": _PAGE_SIZE}
        self._earlier: dict[int, Json] = {}
        """The extremes of the full pages, by their positions among all points."""
        self._count = 0
        self._lock = Lock()

    def read(self) -> Json:
        """Returns the `points` to draw, and the `count` of all."""
        with self._lock:
            while True:
                page = self._tracking.get("metrics/get-history", **self._asked)
                metrics = page.get("metrics", ())
                count = self._count + len(metrics)
                points = _extremes(self._earlier | dict(enumerate(metrics, self._count)), count)
                if not page.get("next_page_token"):
                    return {"points": list(map(_point, points.values())), "count": count}
                self._asked["page_token"] = page["next_page_token"]
                self._earlier = points
                self._count = count


def _extremes(points: dict[int, Json], count: int) -> dict[int, Json]:
    """Returns both ends, and of each stretch the lowest point, the highest, and one that is not finite."""
    if count <= 2 * STRETCHES:
        return points
    chosen = {0, count - 1}
    for _, stretch in groupby(points, lambda position: position * STRETCHES // count):
        values = [(metric_value(points[position]), position) for position in stretch]
        if finite := [pair for pair in values if math.isfinite(pair[0])]:
            chosen |= {min(finite)[1], max(finite)[1]}
        chosen.update([position for value, position in values if not math.isfinite(value)][:1])
    return {position: point for position, point in points.items() if position in chosen}


def sweep_rows(trials: Sequence[Trial], present: Mapping[str, Run]) -> list[Json]:
    """Returns a row for each run of a sweep. MLflow cannot tell a waiting run from a running one, but its Job can."""
    rows = []
    for trial in trials:
        row = asdict(trial)
        row["metrics"] = {
            key: json_number(value) for key, value in trial.metrics.items() if not key.startswith("system/")
        }
        if run := present.get(trial.id):
            row |= {"state": run.state, "exit_code": run.exit_code}
        rows.append(row)
    return rows


def _point(metric: Json) -> list[float | str]:
    """Returns the step, the time in milliseconds, and the value."""
    return [int(metric.get("step", 0)), int(metric.get("timestamp", 0)), json_number(metric_value(metric))]
