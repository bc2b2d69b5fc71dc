"""The saved files of a run, and their download. A browser saves each of them, and never shows one."""

from __future__ import annotations

import posixpath
import secrets
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from urllib.parse import quote

from starlette.responses import Response, StreamingResponse

from mlops_infra.client.base.session import Session
from mlops_infra.client.runs.runs import Run, search_runs
from mlops_infra.client.runs.save_status import Kept, unsaved_error
from mlops_infra.client.runs.saved_files import chosen_entries
from mlops_infra.client.runs.waiting_files import notes_by_run
from mlops_infra.common.json_types import Json
from mlops_infra.errors import InfraError
from mlops_infra.pod.common.tracking import Tracking, artifact_path
from mlops_infra.pod.contract.names import CHECKS, CONDA_LOCK, PYTHON_LOCK
from mlops_infra.pod.contract.store_needs import RECIPE
from mlops_infra.pod.snapshots.history import Saved
from mlops_infra.pod.snapshots.packs import checked
from mlops_infra.pod.snapshots.restore import fetch_pack
from mlops_infra.pod.snapshots.snapshot import FILE, FOLDER, SNAPSHOTS, Entry

MOST_FILES = 5000
TICKET_SECONDS = 30
_MOST_MLFLOW_RUNS = 20
_OUR_ARTIFACTS = {"logs", "outputs", SNAPSHOTS, RECIPE, CHECKS, PYTHON_LOCK, CONDA_LOCK}


def list_saved(session: Session, run: Run) -> Json:
    """Returns the files of the newest snapshot. Unlike `pull --list`, it reads no earlier snapshot."""
    notes = notes_by_run(session).get(run.id, [])
    kept = Kept.of(session, run)
    notices = kept.notices()
    if problem := unsaved_error(run, notes, kept.loss()):
        notices.append(problem.brief)
    entries = sorted(chosen_entries(session, kept, ()).items())
    files = [
        {"path": path, "size": found.size, "target": found.target} for path, found in entries if found.kind != FOLDER
    ]
    size = sum(entry.size for _, entry in entries)
    return {"files": files[:MOST_FILES], "count": len(files), "size": size, "notices": notices}


def list_logged(tracking: Tracking, experiments: Sequence[str], run: Run) -> list[Json]:
    """Returns the models and the topmost artifacts that a program has logged, each with its `page` in MLflow."""
    everywhere = sorted({*experiments, run.experiment_id})
    logged = []
    for recorded in search_runs(tracking, everywhere, f"tags.`mlops.id` = '{run.id}'", _MOST_MLFLOW_RUNS):
        info = recorded["info"]
        is_own = info["run_id"] == run.run
        source = "" if is_own else info.get("run_name", "")
        experiment = f"experiments/{info['experiment_id']}"
        for name, entry in sorted(tracking.entries(artifact_path(info["artifact_uri"])).items()):
            if not (is_own and name in _OUR_ARTIFACTS):
                page = f"{experiment}/runs/{info['run_id']}/artifacts/{quote(name, errors='replace')}"
                kind = "folder" if entry.get("is_dir") else "file"
                logged.append({"name": name, "kind": kind, "source": source, "page": page})
        for model in recorded.get("outputs", {}).get("model_outputs", ()):
            page = f"{experiment}/models/{model['model_id']}"
            logged.append({"name": model["model_id"], "kind": "model", "source": source, "page": page})
    return logged[:MOST_FILES]


@dataclass(frozen=True, slots=True)
class _Ticket:
    name: str
    entry: Entry
    saved: list[Saved]
    expires: float


class Downloads:
    """A link cannot send the token. So the page asks for a ticket, which is good for one file, once and briefly."""

    def __init__(self, session: Session) -> None:
        self._session = session
        self._tickets: dict[str, _Ticket] = {}

    def issue(self, run: Run, path: str) -> str:
        """Returns a ticket for a file of the newest snapshot. Raises InfraError."""
        kept = Kept.of(self._session, run)
        if not kept.saved:
            raise InfraError(f"{run.id} has no snapshot to download from", remedy=f"mlops pull {run.id}")
        stored = kept.entries.get(path)
        if stored is None or stored.entry.kind != FILE:
            raise InfraError(f"{run.id} has no saved file {path}", remedy=f"mlops pull {run.id} --list")
        ticket = secrets.token_urlsafe(32)
        expires = time.time() + TICKET_SECONDS
        self._tickets[ticket] = _Ticket(posixpath.basename(path), stored.entry, kept.saved, expires)
        return ticket

    def redeem(self, ticket: str) -> Response:
        found = self._tickets.pop(ticket, None)
        if found is None or found.expires < time.time():
            return Response("This link has expired. Click the file on the page again.", 404, media_type="text/plain")
        headers = {
            "Content-Disposition": f"attachment; filename*=UTF-8''{quote(found.name, safe='', errors='replace')}",
            "Content-Length": str(found.entry.size),
        }
        return StreamingResponse(self._content(found), headers=headers, media_type="application/octet-stream")

    def _content(self, ticket: _Ticket) -> Iterator[bytes]:
        """Holds one pack at a time. If one is missing or damaged, the browser reports a failed download."""
        copies = {pack: copy for copy in ticket.saved for pack in copy.snapshot.packs}
        for pack, start, size in ticket.entry.pieces:
            content = checked(fetch_pack(self._session.tracking, pack, copies[pack]), pack)
            yield content[start : start + size]
