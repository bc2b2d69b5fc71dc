"""Saves what pods have left on their node. The node's keeper calls this, with a login of the platform."""

from __future__ import annotations

import json
import re
import time
from collections.abc import Callable
from contextlib import ExitStack, closing, suppress
from dataclasses import replace
from pathlib import Path
from threading import Lock

from mlops_infra.pod.common.api import Api
from mlops_infra.pod.common.log import save_file
from mlops_infra.pod.common.notes import KEPT_SECONDS, Note, end_run, obstacle, read_notes, remove_note, write_note
from mlops_infra.pod.common.tracking import Tracking
from mlops_infra.pod.common.web import RequestError
from mlops_infra.pod.snapshots.packs import remove
from mlops_infra.pod.snapshots.snapshot import FormatError, Snapshot
from mlops_infra.pod.snapshots.spool import UNSAVED, MissingPacksError, Spool, open_file, pinned, read_file

_NOTED_SECONDS = 7 * 86400
"""How long `mlops` is told of a loss."""
_SIGN_OF_LIFE = 10
_ARTIFACTS = re.compile(r"(workspaces/[\w-]+/)?\d+/(?P<run>[0-9a-f]{32})/artifacts")


def rescue(cache: Path, tracking: Tracking, api: Api, node: str, say: Callable[[str], None]) -> None:
    """Tries once to upload each spool of a namespace that no pod holds, and deletes those that have had their day."""
    with ExitStack() as opened:
        try:
            places = sorted(opened.enter_context(pinned(cache / UNSAVED)).iterdir())
        except FileNotFoundError:
            places = []
        spools = [opened.enter_context(closing(spool)) for spool in map(_abandoned, places) if spool]
        waiting = _Waiting(api, spools)
        for spool in spools:
            _rescue(spool, tracking, waiting, say)
    _tidy_notes(cache / UNSAVED, api, node)


def _abandoned(place: Path) -> Spool | None:
    try:
        if not place.name.startswith("."):
            return Spool(place, waits=False)
    except BlockingIOError:
        return None  # Its pod still runs.
    except (OSError, ValueError, LookupError, TypeError):
        pass
    # Its pod is just making or deleting it, or it is no spool.
    with suppress(OSError):
        if time.time() - place.lstat().st_mtime > KEPT_SECONDS:
            remove(place)
    return None


class _Waiting:
    """The notes of the spools that wait for their turn. A run's next pod waits only while its note is renewed."""

    def __init__(self, api: Api, spools: list[Spool]) -> None:
        self.api, self._renewed, self._lock = api, time.monotonic(), Lock()
        self.notes: dict[Spool, Note] = {}
        for spool in spools:
            files = [file for file in (spool.list_file, spool.log_file, spool.end_file) if file.exists()]
            since = max((file.lstat().st_mtime for file in files), default=time.time())
            self.notes[spool] = Note(spool.origin, "", time.time(), since + KEPT_SECONDS)

    def renew(self) -> None:
        with self._lock, suppress(RequestError):
            if time.monotonic() > self._renewed + _SIGN_OF_LIFE:
                self._renewed = time.monotonic()
                whys = {note.origin.pod: note.why for note in read_notes(self.api)}
                for note in self.notes.values():
                    write_note(self.api, replace(note, why=whys.get(note.origin.pod, ""), time=time.time()))


def _rescue(spool: Spool, tracking: Tracking, waiting: _Waiting, say: Callable[[str], None]) -> None:
    note, pod = waiting.notes[spool], spool.origin.pod
    try:
        is_superseded = _upload(spool, tracking, waiting.renew)
    except RequestError as error:
        note = replace(note, why=obstacle(error), is_lost=time.time() > note.until)
    except (MissingPacksError, FormatError, OSError, ValueError, TypeError):
        note = replace(note, why="a part of them is damaged or missing", is_lost=True)
    else:
        del waiting.notes[spool]
        remove_note(waiting.api, pod)
        spool.delete()
        say(f"the files of {pod} are discarded: a later pod has taken over" if is_superseded else f"{pod} is saved")
        return
    write_note(waiting.api, replace(note, time=time.time()))
    if note.is_lost:
        del waiting.notes[spool]
        if spool.end_file.exists():
            with suppress(RequestError):
                tracking.end(spool.origin.run, "FAILED")
        spool.delete()
        say(f"the files of {pod} are lost, because {note.why}")


def _upload(spool: Spool, tracking: Tracking, show_life: Callable[[], None]) -> bool:
    """Uploads all that is in a spool. Returns whether its snapshot was superseded, and so left out."""
    show_life()
    origin = spool.origin
    # Any pod of the namespace can write a spool, so the keeper's login writes only where a run's own files go.
    place = _ARTIFACTS.fullmatch(origin.artifacts)
    is_log = re.fullmatch(rf"{re.escape(origin.artifacts)}/logs/\w[\w-]*", origin.logs)
    if not (place and place["run"] == origin.run and is_log and {type(origin.rank), type(origin.generation)} == {int}):
        raise FormatError("the spool names no run")
    is_superseded = spool.list_file.exists() and spool.is_superseded(tracking)
    if spool.list_file.exists() and not is_superseded:
        spool.upload(tracking, Snapshot.from_bytes(read_file(spool.list_file)), before_each=show_life)
        if spool.end_file.exists():  # Otherwise a later pod may be reading the earlier snapshot.
            with suppress(RequestError):
                spool.collect_garbage(tracking)
    if spool.log_file.exists():
        with open_file(spool.log_file) as log:
            save_file(log, tracking, origin.logs)
        spool.log_file.unlink()
    if spool.end_file.exists():
        end_run(tracking, origin.run, *json.loads(read_file(spool.end_file)))
    return is_superseded


def _tidy_notes(spools: Path, api: Api, node: str) -> None:
    for note in read_notes(api):
        age = time.time() - note.time
        if age > _NOTED_SECONDS:
            remove_note(api, note.origin.pod)
            continue
        is_gone = note.origin.node == node and not note.is_lost and not (spools / note.origin.pod).exists()
        # A pod removes its note before its spool, and may have done both since the first read.
        if is_gone and note in read_notes(api):
            write_note(api, replace(note, why="they were deleted there", time=time.time(), is_lost=True))
