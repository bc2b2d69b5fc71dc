"""Removes the files of a schedule's older runs: `--keep-last`."""

from __future__ import annotations

import copy
from collections.abc import Sequence

from mlops_infra.common.json_types import Json
from mlops_infra.common.sizes import size_text
from mlops_infra.pod.common.api import Api
from mlops_infra.pod.common.notes import ask_to_delete_leftovers
from mlops_infra.pod.common.removal import REMOVED, ask_to_remove, models_in_outputs, note_removal
from mlops_infra.pod.common.text import say
from mlops_infra.pod.common.tracking import Tracking, artifact_path, tags_of
from mlops_infra.pod.common.web import RequestError
from mlops_infra.pod.contract.jobs import PARENT_TAG, SCHEDULE_TAG
from mlops_infra.pod.contract.store_needs import Need, read_needs
from mlops_infra.pod.jobs.children import site_settings
from mlops_infra.pod.jobs.trials import runs_tagged
from mlops_infra.pod.snapshots.history import leftovers_to_remove

CRON_JOB_TAG = "mlops.cron_job"
"""The tag of a scheduled run with the UID of its CronJob. Another schedule may have, or have had, the same name."""
SUCCESS_TAG = "mlops.time_succeeded"
"""The tag of a scheduled run that has succeeded with all its inner runs. A stopped one may be FINISHED too."""


def outdated_runs(runs: Sequence[Json], cron_job: str, count: int) -> list[Json]:
    """Returns those runs of a schedule, with their inner runs, that are neither the last ones nor the last good one."""
    by_age = sorted((run for run in runs if "mlops.kind" in tags_of(run)), key=lambda run: run["info"]["start_time"])
    times = [run for run in by_age if tags_of(run).get(CRON_JOB_TAG) == cron_job and PARENT_TAG not in tags_of(run)]
    present = [run for run in times if REMOVED not in tags_of(run) and run["info"].get("lifecycle_stage") != "deleted"]
    good = [run for run in present if SUCCESS_TAG in tags_of(run)]
    finished = [run for run in present if run["info"]["status"] == "FINISHED"]
    kept = [*times[-count:], *good[-1:], *finished[-1:]]
    ids = {tags_of(run)["mlops.id"] for run in times if run not in kept}
    for tags in map(tags_of, by_age):
        if tags.get(PARENT_TAG) in ids and "mlops.id" in tags:
            ids.add(tags["mlops.id"])
    return [run for run in by_age if tags_of(run).get("mlops.id") in ids and REMOVED not in tags_of(run)]


def remove_outdated_files(api: Api, tracking: Tracking, name: str, cron_job: str, count: int) -> None:
    """What is still needed goes at a later time. Raises RequestError and UnreadableNeedsError."""
    outdated = outdated_runs(list(runs_tagged(tracking, SCHEDULE_TAG, name)), cron_job, count)
    needs = _needs_in_workspace(api)
    needed = {run for need in needs for run in (*need.runs, *need.resumed)} | models_in_outputs(tracking).keys()
    going = [run["info"] for run in outdated if run["info"]["run_id"] not in needed]
    if not going:
        return
    folders = [artifact_path(run["artifact_uri"]) for run in going]
    places = leftovers_to_remove(tracking, folders)
    answer = ask_to_remove(tracking, folders, (), needs)
    if not answer.problem:
        answer = ask_to_remove(tracking, folders, (), _needs_in_workspace(api), answer.version)
    if answer.problem:
        raise RequestError("", 409, answer.problem)
    ask_to_delete_leftovers(api, places)
    for run in going:
        note_removal(tracking, run["run_id"], (), f"the schedule {name} (--keep-last {count})")
    say(f"removed the files of older runs, which frees {size_text(answer.freed_bytes)}")


def _needs_in_workspace(api: Api) -> list[Need]:
    """All namespaces outside the teams share one workspace."""
    wide = copy.copy(api)
    wide.namespace = site_settings().team
    return read_needs(
        lambda query: wide("GET", query.kind, labelSelector=query.labels, fieldSelector=query.fields)["items"]
    )
