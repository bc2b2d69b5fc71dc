"""What scripts ask about runs: how they stand, with their parameters and metrics, and the ends of their logs."""

from __future__ import annotations

import math
import time
from collections.abc import Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, replace

from mlops_infra.client.base.session import Session
from mlops_infra.client.base.terminal_text import plain_lines
from mlops_infra.client.runs.follow import note_seen_failure
from mlops_infra.client.runs.runs import Run, all_runs, find_run, own_jobs, run_in_mlflow, search_runs
from mlops_infra.client.runs.save_status import final_state
from mlops_infra.common.json_types import Json
from mlops_infra.errors import UnreachableError
from mlops_infra.pod.common.metric_names import programs_metrics, with_training
from mlops_infra.pod.common.tracking import Tracking, experiment_ids, metric_value, tags_of
from mlops_infra.pod.common.web import RequestError
from mlops_infra.pod.contract.jobs import ID, PARENT_TAG, TRAINING_TAG
from mlops_infra.pod.jobs.trials import runs_tagged

LOG_LINES = 20
LONGEST_LINE = 300
_LOG_BYTES = 2**17
_MOST_MLFLOW_RUNS = 20
_MOST_TRAININGS = 1000
_EACH = "mlops.each."


@dataclass(frozen=True, slots=True)
class Report:
    """A run with its parameters and the last value of each metric, also of the top MLflow runs of its program."""

    run: Run
    parameters: dict[str, str]
    metrics: dict[str, float]


def json_number(value: float) -> float | str:
    """JSON has neither NaN nor infinity, so these become text."""
    return value if math.isfinite(value) else str(value)


def for_json(metrics: Mapping[str, float]) -> dict[str, float | str]:
    return {name: json_number(value) for name, value in metrics.items()}


@dataclass(frozen=True, slots=True)
class Logged:
    """What a run has logged: all its MLflow runs, and the parameters and last metrics that count as its result."""

    mlflow_runs: list[Json]
    parameters: dict[str, str]
    metrics: dict[str, float]


def _newest_mlflow_runs(tracking: Tracking, experiments: Sequence[str], run: Run) -> list[Json]:
    """Returns a run's own record, and those that its program has started. The newest is first."""
    found = search_runs(tracking, experiments, f"tags.`mlops.id` = '{run.id}'", _MOST_MLFLOW_RUNS)
    if run.run not in (recorded["info"]["run_id"] for recorded in found):
        found.append(tracking.get("runs/get", run_id=run.run)["run"])
    return found


def _later_trainings(tracking: Tracking, experiments: Sequence[str], run: Run) -> list[Json]:
    """Returns the MLflow runs of the second and all further trainings of a run's command, in their order."""
    condition = f"tags.`mlops.id` = '{run.id}' and tags.`{TRAINING_TAG}` like '%'"
    found = search_runs(tracking, experiments, condition, _MOST_TRAININGS)
    return [recorded for recorded in reversed(found) if TRAINING_TAG in tags_of(recorded)]


def _parameters_of(recorded: Json) -> dict[str, str]:
    return {logged["key"]: logged["value"] for logged in recorded["data"].get("params", ())}


def _metrics_of(recorded: Json) -> dict[str, float]:
    return programs_metrics({one["key"]: metric_value(one) for one in recorded["data"].get("metrics", ())})


def logged_by(tracking: Tracking, experiments: Sequence[str], run: Run) -> Logged:
    everywhere = sorted({*experiments, run.experiment_id})
    found = _newest_mlflow_runs(tracking, everywhere, run)
    trainings = []
    # The search above has only the newest runs.
    if len(found) >= _MOST_MLFLOW_RUNS or any(TRAINING_TAG in tags_of(recorded) for recorded in found):
        trainings = _later_trainings(tracking, everywhere, run)
    known = {recorded["info"]["run_id"]: recorded for recorded in (*found, *trainings)}
    parameters: dict[str, str] = {}
    metrics: dict[str, float] = {}
    # Its own values count most, and then the newest.
    found.reverse()
    for recorded in sorted(found, key=lambda recorded: recorded["info"]["run_id"] == run.run):
        tags = tags_of(recorded)
        if TRAINING_TAG in tags:
            continue
        if tags.get("mlflow.parentRunId") in known:
            continue  # A trial or a fold is not the result.
        parameters |= {tag.removeprefix(_EACH): tags[tag] for tag in tags if tag.startswith(_EACH)}
        parameters |= _parameters_of(recorded)
        metrics |= _metrics_of(recorded)
    for recorded in trainings:
        number = tags_of(recorded)[TRAINING_TAG]
        changed = dict(_parameters_of(recorded).items() - parameters.items())
        parameters = with_training(parameters, changed, number)
        metrics = with_training(metrics, _metrics_of(recorded), number)
    return Logged(list(known.values()), dict(sorted(parameters.items())), dict(sorted(metrics.items())))


def reports_of(session: Session, runs: Sequence[Run]) -> list[Report]:
    experiments = experiment_ids(session.tracking)

    def report_of(run: Run) -> Report:
        logged = logged_by(session.tracking, experiments, run)
        if run.has_ended:
            run = final_state(session, run)[0]
        return Report(run, logged.parameters, logged.metrics)

    with ThreadPoolExecutor(4) as pool:
        return list(pool.map(report_of, runs))


def runs_of_sweep(session: Session, sweep: Run) -> list[Run]:
    """Returns those that have started, as MLflow has recorded them."""
    recorded = runs_tagged(session.tracking, PARENT_TAG, sweep.id)
    return [run_in_mlflow(run) for run in recorded if "mlops.kind" in tags_of(run)]


def as_they_are(session: Session, runs: Sequence[Run]) -> list[Run]:
    """Returns these runs as `mlops ps` shows them now."""
    jobs = own_jobs(session, f"{ID} in ({','.join(run.id for run in runs)})")
    present = {run.id: run for run in all_runs(session, jobs)}
    return [present.get(run.id) or _without_job(session, run) for run in runs]


def _without_job(session: Session, run: Run) -> Run:
    """Only a stop deletes the Job of an active run, whose program may still tell MLflow that it has finished."""
    if run.state == "saving":
        return find_run(session, run.id)
    return run if run.has_ended else replace(run, state="stopped", reason="")


def is_settled(run: Run) -> bool:
    """Whether a run has ended, or will not go on without a person."""
    return run.has_ended or run.is_held or run.cannot_get_its_image or (run.state == "saving" and bool(run.remedy))


def wait_for_all(session: Session, runs: Sequence[Run], timeout: float | None) -> list[Run]:
    """Returns the runs when all are settled, or as they are after `timeout` seconds. It outlasts a lost connection."""
    began = time.monotonic()
    runs = list(runs)
    while True:
        is_last = timeout is not None and time.monotonic() - began >= timeout
        try:
            runs = as_they_are(session, runs)
            if is_last or all(map(is_settled, runs)):
                for run in runs:
                    note_seen_failure(session, run)
                return runs
        except (UnreachableError, RequestError) as error:
            if is_last or (isinstance(error, RequestError) and error.is_refusal):
                raise
        time.sleep(min(0.5 + (time.monotonic() - began) / 60, 3))


def end_of_log(tracking: Tracking, run: Run) -> list[str]:
    """Returns the last stored lines as a terminal would show them: of the last pod, or of rank 0 among several."""
    names = tracking.entries(f"{run.artifacts}/logs")
    if not names:
        return []
    newest = max(names, key=lambda name: (name.split("-")[-2:-1] == ["0"], name))
    folder = f"{run.artifacts}/logs/{newest}"
    content = b"".join(tracking.download(f"{folder}/{part}") for part in sorted(tracking.entries(folder))[-2:])
    lines = plain_lines(content[-_LOG_BYTES:])[-LOG_LINES:]
    return [line if len(line) <= LONGEST_LINE else f"{line[: LONGEST_LINE - 1]}…" for line in lines]
