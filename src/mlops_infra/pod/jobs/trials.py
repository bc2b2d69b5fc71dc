"""The runs of a sweep: their recipes, and their results as MLflow has them."""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial

from mlops_infra.common.json_types import Json
from mlops_infra.pod.common.metric_names import programs_metrics, with_training
from mlops_infra.pod.common.tracking import EXIT_CODE, Tracking, experiment_ids, listed_in_pages, metric_value, tags_of
from mlops_infra.pod.contract.jobs import PARENT_TAG, TRAINING_TAG
from mlops_infra.pod.contract.recipe import Recipe
from mlops_infra.pod.jobs.children import derived_id

NOT_STARTED = "not started"
_STATES = {"FINISHED": "finished", "FAILED": "failed", "KILLED": "stopped"}
_MOST_METRICS = 8
_PLACE = re.compile(r"(?<!\$)\{(\w+)\}")
"""Where a value goes. `${NAME}` is a shell's."""


@dataclass(frozen=True)
class Trial:
    """One run of a sweep, with the last value of each of its metrics."""

    id: str
    values: dict[str, str]
    state: str = NOT_STARTED
    exit_code: int | None = None
    metrics: dict[str, float] = field(default_factory=dict)


def names_in(text: str) -> set[str]:
    return set(_PLACE.findall(text))


def with_places_filled(text: str, values: Mapping[str, str]) -> str:
    return _PLACE.sub(lambda place: values.get(place[1], place[0]), text)


def with_values(recipe: Recipe, values: Mapping[str, str]) -> Recipe:
    """Returns the recipe of one run of a sweep. No value has a character that a shell would read."""
    filled = partial(with_places_filled, values=values)
    tags = recipe.tags | {f"mlops.each.{name}": value for name, value in values.items()}
    return replace(
        recipe,
        kind="run",
        name="",
        sweep=None,
        command=list(map(filled, recipe.command)),
        env={name: filled(value) for name, value in recipe.env.items()},
        data={folder: filled(url) for folder, url in recipe.data.items()},
        tags=tags | {"mlops.command": shlex.join(map(filled, shlex.split(tags["mlops.command"])))},
    )


def title_of(values: Mapping[str, str]) -> str:
    return " ".join(f"{name}={value}" for name, value in values.items())


def read_trials(tracking: Tracking, sweep_id: str, all_values: Sequence[dict[str, str]]) -> list[Trial]:
    """The metrics are also those of the MLflow runs that a program has started itself. Raises RequestError."""
    ids = [derived_id(sweep_id, number) for number in range(len(all_values))]
    trials = {id_: Trial(id_, values) for id_, values in zip(ids, all_values, strict=True)}
    for run in runs_tagged(tracking, PARENT_TAG, sweep_id):
        tags = tags_of(run)
        if not (trial := trials.get(tags.get("mlops.id", ""))):
            continue
        metrics = {metric["key"]: metric_value(metric) for metric in run["data"].get("metrics", ())}
        if TRAINING_TAG in tags:
            trial = replace(trial, metrics=with_training(trial.metrics, programs_metrics(metrics), tags[TRAINING_TAG]))
        else:
            trial = replace(trial, metrics=trial.metrics | programs_metrics(metrics))
        if "mlops.kind" in tags:
            exit_code = int(tags[EXIT_CODE]) if EXIT_CODE in tags else None
            trial = replace(trial, state=_STATES.get(run["info"]["status"], "running"), exit_code=exit_code)
        trials[trial.id] = trial
    return list(trials.values())


def runs_tagged(tracking: Tracking, tag: str, value: str) -> Iterator[Json]:
    """Yields the runs of all experiments that have this tag, the oldest first."""
    asked = {
        "experiment_ids": experiment_ids(tracking),
        "filter": f"tags.`{tag}` = '{value}'",
        # A run that somebody has deleted there must not be repeated.
        "run_view_type": "ALL",
        "order_by": ["start_time ASC"],
        "max_results": 500,
    }
    return listed_in_pages(tracking.post, "runs/search", "runs", **asked)


def table_of(trials: Sequence[Trial]) -> str:
    metrics = sorted({name for trial in trials for name in trial.metrics if not name.startswith("system/")})
    shown = metrics[:_MOST_METRICS]
    rows = [["ID", "STATE", *trials[0].values, *shown]]
    for trial in trials:
        state = f"{trial.state} ({trial.exit_code})" if trial.exit_code else trial.state
        numbers = (f"{trial.metrics[name]:.6g}" if name in trial.metrics else "" for name in shown)
        rows.append([trial.id, state, *trial.values.values(), *numbers])
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    lines = ["  ".join(map(str.ljust, row, widths)).rstrip() for row in rows]
    if len(metrics) > len(shown):
        lines.append(f"MLflow has {len(metrics) - len(shown)} more metrics.")
    return "".join(f"{line}\n" for line in lines)
