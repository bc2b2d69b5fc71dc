"""Saves what pods have left on their node. The node's keeper calls this, with a login of the platform."""

from __future__ import annotations

import json
import re
import time
from collections.abc import Callable
from contextlib import closing, suppress
from dataclasses import replace
from pathlib import Path

from .api import Api
from .log import save_file
from .notes import KEPT_SECONDS, Note, obstacle, read_notes, remove_note, write_note
from .packs import remove
from .snapshot import FormatError, Snapshot
from .spool import UNSAVED, MissingPacksError, Spool, open_file, pinned, read_file
from .tracking import Tracking
from .web import RequestError

_NOTED_SECONDS = 7 * 86400
"""How long `mlops` is told of a loss."""
_SIGN_OF_LIFE = 10
_ARTIFACTS = re.compile(r"(workspaces/[\w-]+/)?\d+/(?P<run>[0-9a-f]{32})/artifacts")


def rescue(cache: Path, tracking: Tracking, api: Api, node: str, say: Callable[[str], None]) -> None:
    """Tries once to upload each spool of a namespace that no pod holds, and deletes those that have had their day."""
    with suppress(FileNotFoundError), pinned(cache / UNSAVED) as spools:
        for place in sorted(spools.iterdir()):
            if spool := _abandoned(place):
                with closing(spool):
                    _rescue(spool, tracking, api, say)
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


def _rescue(spool: Spool, tracking: Tracking, api: Api, say: Callable[[str], None]) -> None:
    files = [file for file in (spool.list_file, spool.log_file, spool.end_file) if file.exists()]
    until = max((file.stat().st_mtime for file in files), default=time.time()) + KEPT_SECONDS
    note = Note(spool.origin, "", time.time(), until)

    def show_life() -> None:
        nonlocal note
        if time.time() - note.time > _SIGN_OF_LIFE:
            note = replace(note, time=time.time())
            with suppress(RequestError):
                write_note(api, note)

    try:
        _upload(spool, tracking, show_life)
    except RequestError as error:
        note = replace(note, why=obstacle(error), is_lost=time.time() > until)
    except (MissingPacksError, FormatError, OSError, ValueError, TypeError):
        note = replace(note, why="a part of them is damaged or missing", is_lost=True)
    else:
        remove_note(api, spool.origin.pod)
        spool.delete()
        say(f"the files of {spool.origin.pod} are saved")
        return
    write_note(api, replace(note, time=time.time()))
    if note.is_lost:
        if spool.end_file.exists():
            with suppress(RequestError):
                tracking.end(spool.origin.run, "FAILED")
        spool.delete()
        say(f"the files of {spool.origin.pod} are lost, because {note.why}")


def _upload(spool: Spool, tracking: Tracking, show_life: Callable[[], None]) -> None:
    origin = spool.origin
    # Any pod of the namespace can write a spool, so the keeper's login writes only where a run's own files go.
    place = _ARTIFACTS.fullmatch(origin.artifacts)
    is_log = re.fullmatch(rf"{re.escape(origin.artifacts)}/logs/\w[\w-]*", origin.logs)
    if not (place and place["run"] == origin.run and is_log and {type(origin.rank), type(origin.generation)} == {int}):
        raise FormatError("the spool names no run")
    if spool.list_file.exists() and not spool.is_superseded(tracking):
        spool.upload(tracking, Snapshot.from_bytes(read_file(spool.list_file)), before_each=show_life)
        if spool.end_file.exists():  # Otherwise a later pod may be reading the earlier snapshot.
            with suppress(RequestError):
                spool.collect_garbage(tracking)
    if spool.log_file.exists():
        with open_file(spool.log_file) as log:
            save_file(log, tracking, origin.logs)
        spool.log_file.unlink()
    if spool.end_file.exists():
        tracking.end(origin.run, *json.loads(read_file(spool.end_file)))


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
