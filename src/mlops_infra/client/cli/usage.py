"""`mlops usage`: GPU hours and storage. Each is shown also where the other is missing."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import asdict

from mlops_infra.client.base.gpus import Hours, gpu_hours
from mlops_infra.client.base.session import Session
from mlops_infra.client.base.storage import Storage, storage_of
from mlops_infra.client.cli.screen import Screen, table_text
from mlops_infra.client.serving.weights_usage import Copy, list_copies
from mlops_infra.common.json_types import Json
from mlops_infra.common.sizes import size_text
from mlops_infra.errors import InfraError


def show_usage(screen: Screen, session: Session, days: int) -> None:
    shape: Json = {"since": None, "teams": [], "people": [], "storage": None, "weights": None}
    parts = ["GPU hours are counted by the queue, which this platform lacks."]
    if session.settings.has_queue:
        since, hours = gpu_hours(session, days)
        shape["since"] = since
        for row in map(asdict, hours):
            if row["person"]:
                shape["people"].append(row)
            else:
                del row["person"]
                shape["teams"].append(row)
        parts = [_hours_text(since, hours)]
    try:
        storage = storage_of(session)
    except InfraError as error:
        if not session.settings.has_queue:
            raise
        screen.say(f"{error.brief}. {error.remedy}")
    else:
        shape["storage"] = asdict(storage)
        parts += [_room_text(storage), _people_text(storage), _runs_text(storage)]
    try:
        copies = list_copies(session)
    except InfraError as error:
        screen.say(f"{error.brief}. {error.remedy}")
    else:
        shape["weights"] = list(map(asdict, copies))
        parts.append(_weights_text(copies))
    screen.answer(shape, "\n\n".join(filter(None, parts)))


def _hours_text(since: str, hours: Sequence[Hours]) -> str:
    if not hours:
        return f"No GPU hours were counted since {since}."
    rows = [("TEAM", "PERSON", "HELD", "USED", "LOAD")]
    for row in hours:
        used = (f"{row.used:.2f}", f"{row.used / row.measured:.0%}") if row.measured else ("not measured", "")
        rows.append((row.team, row.person or "(all)", f"{row.held:.2f}", *used))
    return f"GPU hours since {since}:\n{table_text(rows)}"


def _room_text(storage: Storage) -> str:
    lines = [f"Results and other artifacts take {size_text(storage.artifacts)}."]
    if storage.bucket is not None:
        lines.append(f"The team's bucket takes {size_text(storage.bucket)}.")
    if storage.in_quota is not None:
        lines.append(f"The team has {size_text(storage.in_quota)} of its {size_text(storage.quota)} left.")
    lines += storage.notices
    if storage.in_store is not None and not storage.is_disk_full:
        lines.append(f"The object store has {size_text(storage.in_store)} left for you.")
    return "\n".join(lines)


def _people_text(storage: Storage) -> str:
    rows = [(name, size_text(size)) for name, size in storage.shares]
    return table_text([("PERSON", "STORED"), *rows])


def _weights_text(copies: Sequence[Copy]) -> str:
    if not copies:
        return ""
    rows = [("STORED", "USED BY", "COPY OF WEIGHTS")]
    rows += ((size_text(copy.bytes), ", ".join(copy.used_by) or "nothing", f"{copy.url}/") for copy in copies)
    return f"{table_text(rows)}\nTo delete a copy that nothing uses: aws s3 rm --recursive URL"


def _runs_text(storage: Storage) -> str:
    if not storage.largest_runs:
        return ""
    rows = [("LARGEST RUNS", "PERSON", "STORED", "NAME")]
    for run in storage.largest_runs:
        name = f"{run.name} (deleted in MLflow)" if run.deleted else run.name
        rows.append((run.id or run.mlflow_run, run.person, size_text(run.bytes), name))
    return (
        f"{table_text(rows)}\n`mlops rm ID [PATH]` deletes a run's files, and keeps its metrics. "
        "For models and artifacts\n"
        "that were logged to MLflow, delete them there, and ask your administrator for `mlops-infra ml collect`."
    )
