"""Brings the saved files of a run to this machine, without overwriting anything that exists only here."""

from __future__ import annotations

import hashlib
import os
import tempfile
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from mlops_infra.client.base.login import home
from mlops_infra.client.base.session import Session
from mlops_infra.client.project.tree import root_of
from mlops_infra.client.runs.runs import Run, notes_by_run
from mlops_infra.client.runs.save_status import Kept, unsaved_error
from mlops_infra.errors import InfraError
from mlops_infra.pod.common.contract import NewerFormatError, Recipe
from mlops_infra.pod.common.text import some_of
from mlops_infra.pod.snapshots.packs import PackError, set_time_and_mode
from mlops_infra.pod.snapshots.restore import fetch_code, fetch_entries, fetch_plain_files
from mlops_infra.pod.snapshots.snapshot import FILE, FOLDER, LINK, Entry, FormatError


@dataclass(frozen=True)
class Pulled:
    """The files and links that are here now. `problem` says what is lost or not saved yet, if anything is."""

    files: list[Path]
    notices: list[str]
    problem: InfraError | None


def pull(session: Session, run: Run, to: Path | None, here: Path, *, overwrite: bool) -> Pulled:
    """Fetches the last committed snapshot. A notebook's goes into the working tree, and a run's into outputs/ID."""
    # Before the snapshot is read: a node's keeper removes its note after it has committed.
    notes = notes_by_run(session).get(run.id, [])
    kept, files, damaged = Kept.of(session, run), list[Path](), list[str]()
    has_files = bool(kept.entries if kept.saved else session.tracking.entries(f"{run.artifacts}/outputs"))
    if has_files:
        if to is None:
            to = root_of(here.resolve()) if run.kind == "notebook" else here / "outputs" / run.id
        kept, files, damaged = _pull_into(session, kept, to, overwrite=overwrite)
    loss = f"these files are damaged or missing in the store: {some_of(damaged)}" if damaged else kept.loss()
    return Pulled(files, [text for text in (kept.age(), kept.left_out()) if text], unsaved_error(run, notes, loss))


def _pull_into(session: Session, kept: Kept, folder: Path, *, overwrite: bool) -> tuple[Kept, list[Path], list[str]]:
    """Returns the snapshots that were fetched, the files that are here now, and those that the store has lost."""
    run = kept.run
    _refuse_obstacles(run, {name: stored.entry for name, stored in kept.entries.items()}, folder)
    folder.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(prefix=".mlops-pull-", dir=folder) as scratch:
        staged = Path(scratch, "new")
        kept, entries, damaged = _fetch(session, kept, staged)
        _refuse_obstacles(run, entries, folder)
        names = sorted(name for name, entry in entries.items() if entry.kind != FOLDER)
        journals = _stale_journals(entries, staged, folder)
        if not overwrite:
            own = [name for name in journals if not name.endswith("-shm") and (folder / name).stat().st_size]
            _refuse_changed_files(session, run, names + own, staged, folder)
        for name in journals:
            (folder / name).unlink()
        _move(entries, staged, folder, is_project=run.kind == "notebook")
    note = _marks_file(run)
    note.parent.mkdir(parents=True, exist_ok=True)
    note.write_text("\n".join(_mark(name, _place(folder / name, entries[name].kind)) for name in names), "ascii")
    return kept, [folder / name for name in names], damaged


def _fetch(session: Session, kept: Kept, staged: Path) -> tuple[Kept, dict[str, Entry], list[str]]:
    """Returns the snapshots that were fetched, their entries, and the paths that could not be fetched."""
    tracking = session.tracking
    if not kept.saved:
        statuses = {name: (staged / name).stat() for name in fetch_plain_files(tracking, kept.run.artifacts, staged)}
        return kept, {name: Entry(FILE, found.st_mode, found.st_mtime_ns) for name, found in statuses.items()}, []
    damaged: list[str] = []
    entries = {name: stored.entry for name, stored in kept.entries.items()}
    while True:
        try:
            fetch_entries(tracking, _writable(entries), kept.saved, staged)
        except PackError as error:
            if (newer := Kept.of(session, kept.run)).saved != kept.saved:
                # The run has gone on, and has deleted what only its earlier snapshot needed.
                kept, damaged = newer, []
                entries = {name: stored.entry for name, stored in kept.entries.items()}
                continue
            lacking = {error.pack}
            for copy in kept.saved:
                lacking |= copy.snapshot.packs.keys() - tracking.entries(copy.packs_folder).keys()
            for name in [name for name in entries if any(piece.pack in lacking for piece in entries[name].pieces)]:
                damaged.append(name)
                del entries[name]
        else:
            return kept, entries, sorted(damaged)


def _stale_journals(entries: Mapping[str, Entry], staged: Path, folder: Path) -> list[str]:
    """Returns the journals of SQLite from an earlier pull. SQLite would apply them to the newer database."""
    files = (name for name, entry in entries.items() if entry.kind == FILE)
    journals = {f"{name}-{ending}": name for name in files for ending in ("wal", "shm", "journal")}
    # Path.is_file would raise an error for a name that is too long.
    found = [name for name in journals if name not in entries and os.path.isfile(folder / name)]  # noqa: PTH113
    return [name for name in found if _is_database(staged / journals[name])]


def _is_database(path: Path) -> bool:
    with path.open("rb") as file:
        return file.read(16) == b"SQLite format 3\0"


def _writable(entries: Mapping[str, Entry]) -> dict[str, Entry]:
    """Returns the entries with modes that let their owner compare and move them."""
    return {name: entry._replace(mode=0o700) for name, entry in entries.items()}


def _place(path: Path, kind: str) -> Path:
    """Returns where an entry is written. A link that is here already stays a link, unless the entry is one too."""
    return path.parent.resolve() / path.name if kind == LINK else path.resolve()


def _refuse_obstacles(run: Run, entries: Mapping[str, Entry], folder: Path) -> None:
    top = folder.resolve()
    for name, entry in entries.items():
        path = _place(folder / name, entry.kind)
        if not path.is_relative_to(top) or ".git" in map(str.lower, path.relative_to(top).parts):
            raise InfraError(f"{name} would be written outside {folder}, or into git's own files")
        is_folder = path.is_dir() and not path.is_symlink()
        has_other_kind = path.exists() and is_folder != (entry.kind == FOLDER)
        if has_other_kind or (not path.parent.is_dir() and any(map(Path.is_file, path.parents))):
            brief = f"Nothing was fetched: a file or folder is in the way of {folder / name}"
            raise InfraError(brief, remedy=f"mlops pull {run.id} --to ANOTHER-FOLDER")


def _marks_file(run: Run) -> Path:
    return home() / "pulled" / run.id


def _refuse_changed_files(session: Session, run: Run, names: list[str], staged: Path, folder: Path) -> None:
    """Raises InfraError for a file here that is neither the new one, nor a pulled one, nor what a notebook has got."""
    pulled = set(_marks_file(run).read_text("ascii").split()) if _marks_file(run).exists() else set()
    places = {name: _place(folder / name, LINK if (staged / name).is_symlink() else FILE) for name in names}
    marks = {name: _mark(name, path) for name, path in places.items() if os.path.lexists(path)}
    new = {_mark(name, staged / name) for name in marks if os.path.lexists(staged / name)}
    changed = [name for name, mark in marks.items() if mark not in pulled and mark not in new]
    if changed and run.kind == "notebook":
        sent, top = staged.with_name("sent"), folder.resolve()
        with suppress(FormatError, NewerFormatError):  # Then no file counts as unchanged.
            recipe = Recipe.from_json(session.tracking.download(f"{run.artifacts}/mlops.json"))
            fetch_code(session.tracking, recipe.code, sent)
            as_sent = {name: sent / places[name].relative_to(top) for name in changed}
            same = {
                name for name, path in as_sent.items() if os.path.lexists(path) and _mark(name, path) == marks[name]
            }
            changed = [name for name in changed if name not in same]
    if changed:
        raise InfraError(
            f"Nothing was fetched: these files in {folder} have different content",
            details="\n".join(changed[:20]),
            remedy=f"mlops pull {run.id} --to ANOTHER-FOLDER, or --overwrite to lose them.",
        )


def _move(entries: Mapping[str, Entry], staged: Path, folder: Path, *, is_project: bool) -> None:
    """Moves the entries into place. In the project, what is there already keeps who may read and write it."""
    # Before any link is made, which could lead a later entry elsewhere.
    places = {name: _place(folder / name, entry.kind) for name, entry in entries.items()}
    modes = {name: entry.mode for name, entry in entries.items()}
    for name, entry in entries.items():
        if is_project and entry.kind != LINK and places[name].exists():
            modes[name] = places[name].stat().st_mode & 0o777 | entry.mode & 0o100
    for name in sorted(entries, key=lambda name: (entries[name].kind == LINK, name)):
        if entries[name].kind == FOLDER:
            places[name].mkdir(parents=True, exist_ok=True)
            places[name].chmod(modes[name] | 0o700)
            continue
        places[name].parent.mkdir(parents=True, exist_ok=True)
        if entries[name].kind == FILE:
            set_time_and_mode(staged / name, entries[name]._replace(mode=modes[name] | 0o400))
        (staged / name).replace(places[name])
    for name in sorted((name for name in entries if entries[name].kind == FOLDER), reverse=True):
        set_time_and_mode(places[name], entries[name]._replace(mode=modes[name]))


def _mark(name: str, path: Path) -> str:
    """Returns a digest by which the next pull knows a file that nobody has changed here."""
    start = hashlib.sha256(os.fsencode(name))
    if path.is_symlink() or path.is_dir():
        start.update(os.fsencode(f"\0{path.readlink()}") if path.is_symlink() else b"\0")
        return start.hexdigest()
    with path.open("rb") as content:
        return hashlib.file_digest(content, lambda: start).hexdigest()
