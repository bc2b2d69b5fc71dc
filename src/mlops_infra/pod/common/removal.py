"""Has MLflow's server remove the files of runs, for `mlops rm` and for schedules. All raise RequestError."""

from __future__ import annotations

import json
import re
import time
from collections.abc import Sequence
from dataclasses import dataclass

from mlops_infra.common.durations import time_text
from mlops_infra.common.text import some_of
from mlops_infra.pod.common.tracking import Tracking, listed_in_pages
from mlops_infra.pod.common.web import ignoring
from mlops_infra.pod.contract.model_sources import runs_with_results_in
from mlops_infra.pod.contract.store_needs import Need

REMOVE_ROUTE = "/api/2.0/mlops/remove"
REMOVED = "mlops.removed"
"""The tag of a run whose files were all removed. It says by whom and when."""
PARTLY_REMOVED = "mlops.partly_removed"
"""The tag that tells of the last removal of some of a run's files."""
IS_NEEDED = "a run that has not ended or is not saved yet needs these files"
_LONGEST = 1800


@dataclass(frozen=True)
class Answer:
    """What the server removes. With a `problem` it has not done so, or not all of it."""

    files: int = 0
    names: Sequence[str] = ()
    """The largest files and folders."""
    freed_bytes: int = 0
    shared_bytes: int = 0
    """What stays, because other runs share it."""
    version: str = ""
    """Stands for the files as they are now. The server removes them only if it gets this back."""
    problem: str = ""


def ask_to_remove(
    tracking: Tracking, folders: Sequence[str], paths: Sequence[str], needs: Sequence[Need], version: str = ""
) -> Answer:
    """Removes these paths, or all files, from the runs with these artifacts. Without a `version` it only tells."""
    in_use = sorted({run for need in needs for run in need.runs})
    body = {"folders": list(folders), "paths": list(paths), "in_use": in_use, "version": version}
    answer = json.loads(tracking.server.request("POST", REMOVE_ROUTE, body, {}, _LONGEST))
    return Answer(**{name: answer[name] for name in vars(Answer())})


def note_removal(tracking: Tracking, run: str, paths: Sequence[str], who: str) -> None:
    """Tags the run, which works also while the store is full."""
    text = f"{who} removed {some_of(paths) or 'its files'} on {time_text(time.time())}"
    with ignoring(400):  # It is in MLflow's bin.
        tracking.post("runs/set-tag", run_id=run, key=PARTLY_REMOVED if paths else REMOVED, value=text[:5000])


def models_in_outputs(tracking: Tracking) -> dict[str, str]:
    """Returns by MLflow's id of a run a registered model that has no files but those in the run's `outputs`."""
    listed = listed_in_pages(tracking.get, "model-versions/search", "model_versions")
    versions = {f"models:/{one['name']}/{one['version']}": one for one in listed}
    found = {}
    for uri, version in versions.items():
        source = version["source"]
        if re.fullmatch(r"models:/.+/.+", source) and source not in versions:
            # It is the copy of a version that is gone.
            where = tracking.get("model-versions/get-download-uri", name=version["name"], version=version["version"])
            source = where["artifact_uri"]
        found.update(dict.fromkeys(runs_with_results_in(source), uri))
    return found
