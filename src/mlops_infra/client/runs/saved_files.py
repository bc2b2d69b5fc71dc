"""Lists the saved files and the snapshots of a run, and picks the files that a user has named."""

from __future__ import annotations

import posixpath
import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import PurePath

from mlops_infra.client.base.session import Session
from mlops_infra.client.runs.runs import Run
from mlops_infra.client.runs.save_status import Kept, named_commits, unsaved_error
from mlops_infra.client.runs.waiting_files import notes_by_run
from mlops_infra.errors import InfraError
from mlops_infra.pod.snapshots.home import with_tilde
from mlops_infra.pod.snapshots.snapshot import FILE, FOLDER, LINK, Entry, Piece, is_inside, own_name, shown_outside

JOURNALS = ("-wal", "-shm", "-journal")
"""What SQLite adds to the name of a database for the files that belong to it."""


@dataclass(frozen=True)
class SavedFile:
    """A file or link, with the path that `pull` gives it, and its size in bytes."""

    path: str
    size: int


@dataclass(frozen=True)
class SavedSnapshot:
    """A snapshot that can be chosen by its name. Unless it `is_whole`, it lacks the files of some nodes.

    One that `is_late` has the files of a node that returned after the run had restarted without them.
    """

    name: str
    files: int
    size: int
    is_whole: bool
    is_late: bool = False


@dataclass(frozen=True)
class Listing:
    """The `files` of the snapshot with the name `snapshot`, and all `snapshots` of the run, the newest first."""

    snapshot: str
    files: list[SavedFile]
    snapshots: list[SavedSnapshot]
    notices: list[str]


def list_files(session: Session, run: Run, paths: Sequence[str], snapshot: str) -> Listing:
    notes = notes_by_run(session).get(run.id, [])
    kept = Kept.of(session, run, snapshot)
    snapshots = []
    for name, commit in named_commits(session, run).items():
        other = Kept(run, commit.saved, name)
        files = _files_among(chosen_entries(session, other, ()))
        size = sum(file.size for file in files)
        snapshots.append(SavedSnapshot(name, len(files), size, commit.is_whole, other.is_late))
    notices = kept.notices()
    if problem := unsaved_error(run, notes, kept.loss()):
        notices.append(problem.brief)
    return Listing(kept.name, _files_among(chosen_entries(session, kept, paths)), snapshots, notices)


def _files_among(entries: Mapping[str, Entry]) -> list[SavedFile]:
    return [SavedFile(name, entry.size) for name, entry in sorted(entries.items()) if entry.kind != FOLDER]


def chosen_entries(session: Session, kept: Kept, paths: Sequence[str]) -> dict[str, Entry]:
    """Returns the entries at and below these paths, or all without paths. Raises InfraError for a path without any."""
    run = kept.run
    if kept.saved:
        entries = {name: stored.entry for name, stored in kept.entries.items()}
    else:
        # Plain files are stored one by one, without their modes and times.
        sizes = session.tracking.files(f"{run.artifacts}/outputs")
        entries = {own_name(name): Entry(FILE, 0, 0, (Piece("", 0, size),)) for name, size in sizes.items()}
    if not paths:
        return entries
    chosen: set[str] = set()
    for given in paths:
        path = posixpath.normpath(PurePath(given).as_posix())
        found = _below(path, entries)
        if not found and run.kind != "notebook" and is_inside(path, "outputs"):
            found = _below(posixpath.relpath(path, "outputs"), entries)
        if not found:
            found = _below(_as_shown(path, kept), entries)
        if not found:
            brief = f"{run.id} has no saved file or folder {given}"
            raise InfraError(brief, details=kept.left_out(), remedy=f"mlops pull {run.id} --list")
        chosen |= found
    return {name: entries[name] for name in _with_companions(chosen, entries)}


def _as_shown(path: str, kept: Kept) -> str:
    """Returns the name in a pull of a path that begins with ~/ or /tmp/."""
    for copy in kept.saved:
        for root, folder in shown_outside(copy.snapshot).items():
            start = with_tilde(f"{root}/")
            if path.startswith(start):
                return f"{folder}/{path.removeprefix(start)}"
    return path


def _below(path: str, names: Iterable[str]) -> set[str]:
    """Returns the names at and below a path, also those that are shown below `rank-N` because two copies have them."""
    return {name for name in names if is_inside(name, path) or is_inside(re.sub(r"^_*rank-\d+/", "", name), path)}


def _with_companions(chosen: set[str], entries: Mapping[str, Entry]) -> list[str]:
    """Returns the names with what they are useless without: the targets of links, and the journals of databases."""
    found: set[str] = set()
    waiting = set(chosen)
    while waiting:
        name = waiting.pop()
        found.add(name)
        if entries[name].kind == LINK:
            target = posixpath.normpath(posixpath.join(posixpath.dirname(name), entries[name].target))
            waiting |= _below(target, entries) - found
        waiting |= {name + ending for ending in JOURNALS if name + ending in entries} - found
    return sorted(found)
