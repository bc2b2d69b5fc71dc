"""The runs that MLflow has recorded, one page at a time."""

from __future__ import annotations

import re
import time
from collections.abc import Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, replace
from datetime import datetime

from mlops_infra.client.runs.runs import ENDPOINT_TAG, Run, run_in_mlflow, search_runs
from mlops_infra.common.json_types import Json
from mlops_infra.errors import UsageError
from mlops_infra.pod.common.tracking import Tracking

PAGE_SIZE = 50
UNKNOWN = "unknown"
"""The state of a run that MLflow has as running, and of which no Job is known."""
_SUBMITTING_SECONDS = 60
"""MLflow has a new run before its Job exists."""


@dataclass(frozen=True, slots=True)
class Page:
    """Runs, the newest first. `older` is the cursor of the next page, and empty on the last one."""

    runs: list[Run]
    seconds: dict[str, int]
    """By id, the time from the submission of a run to its end."""
    older: str


def read_page(tracking: Tracking, experiments: Sequence[str], text: str, cursor: str) -> Page:
    """Returns the runs with `text` in their id, name, endpoint, person or command.

    A cursor is a start time, and the number of runs with that time on earlier pages. So new runs shift no page.
    """
    common = ["tags.`mlops.kind` like '%'"]
    shown = 0
    if cursor:
        if not (parts := re.fullmatch(r"([0-9]{1,15})-([0-9]{1,4})", cursor)):
            raise UsageError("This is not a page of the runs", remedy="Go back to the newest runs.")
        common.append(f"attributes.start_time <= {parts[1]}")
        shown = int(parts[2])
    end = shown + PAGE_SIZE
    # MLflow's filters have no OR.
    conditions = [" and ".join([*common, condition]) for condition in _conditions_for(text)] or [" and ".join(common)]
    with ThreadPoolExecutor() as pool:
        answers = pool.map(lambda condition: search_runs(tracking, experiments, condition, end + 1), conditions)
        by_id = {run["info"]["run_id"]: run for answer in answers for run in answer}
    found = sorted(by_id.values(), key=lambda run: (-run["info"]["start_time"], run["info"]["run_id"]))
    older = ""
    if len(found) > end:
        times = [run["info"]["start_time"] for run in found[:end]]
        older = f"{times[-1]}-{times.count(times[-1])}"
    return _page_of(found[shown:end], text, older)


def _conditions_for(text: str) -> list[str]:
    if not text:
        return []
    # PostgreSQL takes `%` and `_` as they are after a backslash.
    pattern = re.sub(r"[%_]", r"\\\g<0>", text.replace("\\", "'"))
    # `_` stands for any character. It replaces those that would end the pattern.
    pattern = re.sub(r"[^\w .,:/=@+%\\-]", "_", pattern)
    tags = ["mlops.name", ENDPOINT_TAG, "mlops.command", "mlflow.user"]
    if re.fullmatch(r"(?i)[0-9a-f]{1,8}", text):
        tags.append("mlops.id")
    return [f"tags.`{tag}` ilike '%{pattern}%'" for tag in tags]


def _page_of(found: Sequence[Json], text: str, older: str) -> Page:
    runs = []
    seconds = {}
    for recorded in found:
        try:
            run = run_in_mlflow(recorded)
        except (KeyError, ValueError):
            continue  # Members can edit the tags, and one such run must not hide the others.
        fields = (run.id, run.name, run.endpoint, run.person, run.command)
        if not any(text.lower() in field.lower() for field in fields):
            continue  # The pattern had a wildcard.
        info = recorded["info"]
        if info["status"] == "RUNNING":
            run = replace(run, state=UNKNOWN)
        elif info.get("end_time"):
            seconds[run.id] = max(info["end_time"] - info["start_time"], 0) // 1000
        runs.append(run)
    return Page(runs, seconds, older)


def ended_runs(page: Page, present: Mapping[str, Run]) -> list[Run]:
    """Returns the runs of a page that are not active. For those that are `present`, the Job knows better."""
    runs = (present.get(run.id, run) for run in page.runs)
    return [run for run in runs if run.has_ended and not _is_being_submitted(run)]


def _is_being_submitted(run: Run) -> bool:
    age = time.time() - datetime.fromisoformat(run.submitted).timestamp()
    return run.state == UNKNOWN and age < _SUBMITTING_SECONDS
