"""The metrics of a run and of a sweep, in the form that the page draws."""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from dataclasses import asdict

from mlops_infra.client.runs.runs import Run, search_runs
from mlops_infra.common.json_types import Json
from mlops_infra.pod.common.tracking import Tracking
from mlops_infra.pod.jobs.trials import Trial

MOST_POINTS = 400
_MOST_MLFLOW_RUNS = 20


def list_metrics(tracking: Tracking, experiments: Sequence[str], run: Run) -> Json:
    """Returns the parameters, and the last point of each metric, also of MLflow runs that the program has started."""
    everywhere = sorted({*experiments, run.experiment_id})
    found = search_runs(tracking, everywhere, f"tags.`mlops.id` = '{run.id}'", _MOST_MLFLOW_RUNS)
    if run.run not in (recorded["info"]["run_id"] for recorded in found):
        found.append(tracking.get("runs/get", run_id=run.run)["run"])
    metrics = []
    parameters: dict[str, str] = {}
    for recorded in found:
        info = recorded["info"]
        source = "" if info["run_id"] == run.run else info.get("run_name", "")
        for metric in recorded["data"].get("metrics", ()):
            metrics.append({"key": metric["key"], "run": info["run_id"], "source": source, "last": _point(metric)})
        parameters |= {parameter["key"]: parameter["value"] for parameter in recorded["data"].get("params", ())}
    metrics.sort(key=lambda metric: (metric["source"], metric["key"]))
    return {"metrics": metrics, "parameters": parameters}


def read_points(tracking: Tracking, mlflow_run: str, key: str) -> list[list[float | str]]:
    """Returns evenly spaced points with the first and the last one. MLflow's database picks them."""
    asked = {"run_ids": mlflow_run, "metric_key": key, "max_results": MOST_POINTS}
    return list(map(_point, tracking.get("metrics/get-history-bulk-interval", **asked).get("metrics", ())))


def sweep_rows(trials: Sequence[Trial], present: Mapping[str, Run]) -> list[Json]:
    """Returns a row for each run of a sweep. MLflow cannot tell a waiting run from a running one, but its Job can."""
    rows = []
    for trial in trials:
        row = asdict(trial)
        row["metrics"] = {key: _number(value) for key, value in trial.metrics.items() if not key.startswith("system/")}
        if run := present.get(trial.id):
            row |= {"state": run.state, "exit_code": run.exit_code}
        rows.append(row)
    return rows


def _point(metric: Json) -> list[float | str]:
    """Returns the step, the time in milliseconds, and the value."""
    return [int(metric.get("step", 0)), int(metric.get("timestamp", 0)), _number(float(metric.get("value", 0)))]


def _number(value: float) -> float | str:
    """JSON has neither NaN nor infinity, so these become text."""
    return value if math.isfinite(value) else str(value)
