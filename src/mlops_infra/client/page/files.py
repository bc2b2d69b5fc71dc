"""The saved files of a run, and their download. A browser saves each of them, and never shows one."""

from __future__ import annotations

import posixpath
import secrets
import time
from collections.abc import Iterator
from dataclasses import dataclass
from urllib.parse import quote

from starlette.responses import Response, StreamingResponse

from mlops_infra.client.base.session import Session
from mlops_infra.client.runs.runs import Run
from mlops_infra.client.runs.save_status import Kept, unsaved_error
from mlops_infra.client.runs.saved_files import chosen_entries
from mlops_infra.client.runs.waiting_files import notes_by_run
from mlops_infra.common.json_types import Json
from mlops_infra.errors import InfraError
from mlops_infra.pod.snapshots.history import Saved
from mlops_infra.pod.snapshots.packs import checked
from mlops_infra.pod.snapshots.restore import fetch_pack
from mlops_infra.pod.snapshots.snapshot import FILE, FOLDER, Entry

MOST_FILES = 5000
TICKET_SECONDS = 30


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
