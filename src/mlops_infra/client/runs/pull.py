"""Brings the saved files of a run to this machine, without overwriting anything that exists only here."""

from __future__ import annotations

import hashlib
import os
import posixpath
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from pathlib import Path

from mlops_infra.client.base.login import home
from mlops_infra.client.base.session import Session
from mlops_infra.client.project.tree import root_of
from mlops_infra.client.project.windows_files import is_mended_copy
from mlops_infra.client.runs.exec_receiver import ABSENT
from mlops_infra.client.runs.exec_sync import Record
from mlops_infra.client.runs.pull_after_exec import Changed, side_of_change
from mlops_infra.client.runs.runs import Run
from mlops_infra.client.runs.save_status import Kept, unsaved_error
from mlops_infra.client.runs.saved_files import JOURNALS, chosen_entries
from mlops_infra.client.runs.staging import prepare, progress_reporter, staging, staging_name
from mlops_infra.client.runs.waiting_files import notes_by_run
from mlops_infra.common.text import some_of
from mlops_infra.errors import InfraError
from mlops_infra.pod.common.tracking import Tracking
from mlops_infra.pod.contract.formats import NewerFormatError
from mlops_infra.pod.contract.recipe import Recipe
from mlops_infra.pod.snapshots.packs import (
    SMALL,
    PackError,
    Progress,
    digest_of,
    in_parallel,
    remove,
    set_time_and_mode,
)
from mlops_infra.pod.snapshots.restore import fetch_code, fetch_entries
from mlops_infra.pod.snapshots.snapshot import (
    FILE,
    FOLDER,
    LINK,
    Entry,
    FormatError,
    is_below,
    shown_outside,
    stored_name,
)

_MOST_SNAPSHOTS = 3
"""How many snapshots a pull tries, if the run replaces each of them meanwhile."""


@dataclass(frozen=True)
class Pulled:
    """The files and links that are here now. `problem` says what is lost or not saved yet, if anything is."""

    files: list[Path]
    notices: list[str]
    problem: InfraError | None


def pull(
    session: Session,
    run: Run,
    to: Path | None,
    here: Path,
    *,
    overwrite: bool,
    paths: Sequence[str] = (),
    snapshot: str = "",
    say: Callable[[str], None] = lambda _: None,
) -> Pulled:
    """Fetches a snapshot, or some paths of it. A notebook's goes into the working tree, and a run's into outputs/ID."""
    # Before the snapshot is read: a node's keeper removes its note after it has committed.
    notes = [] if snapshot else notes_by_run(session).get(run.id, [])
    kept = Kept.of(session, run, snapshot)
    is_into_project = to is None and run.kind == "notebook" and not snapshot
    try:
        entries = _entries_to_pull(session, kept, paths, is_into_project=is_into_project)
    except InfraError as error:
        raise unsaved_error(run, notes, "") or error from None  # The path may be among the unsaved files.
    if not entries:
        return Pulled([], kept.notices(), unsaved_error(run, notes, kept.loss()))
    if to is None:
        to = root_of(here.resolve()) if is_into_project else here / "outputs" / _label(kept)
    _refuse_obstacles(run, entries, to)
    with staging(run.id, to, say) as staged:
        transfer = _Transfer(session, kept, entries, staged, to, overwrite, is_into_project)
        transfer.download(paths, snapshot, progress_reporter(say))
        files = transfer.put_in_place()
    loss = transfer.kept.loss()
    if transfer.damaged:
        loss = f"these files are damaged or missing in the store: {some_of(sorted(transfer.damaged))}"
    notices = transfer.kept.notices()
    if transfer.newer_here:
        newer = some_of(transfer.newer_here)
        notices = [*notices, f"not fetched, because you have changed or deleted them since (--overwrite): {newer}"]
    return Pulled(files, notices, unsaved_error(run, notes, loss))


def _entries_to_pull(session: Session, kept: Kept, paths: Sequence[str], *, is_into_project: bool) -> dict[str, Entry]:
    """Returns the chosen entries. A notebook's files from outside the project go below outputs/ID, like a run's."""
    entries = chosen_entries(session, kept, paths)
    if not (is_into_project and kept.saved):
        return entries
    notebook = kept.saved[0].snapshot
    outside = set(shown_outside(notebook).values())
    outputs = posixpath.normpath(f"{notebook.folder}/outputs/{kept.run.id}")
    return {f"{outputs}/{name}" if is_below(name, outside) else name: entry for name, entry in entries.items()}


@dataclass
class _Transfer:
    """Downloads `entries` into `staged`, and then moves them all into `folder`."""

    session: Session
    kept: Kept
    entries: dict[str, Entry]
    staged: Path
    folder: Path
    overwrite: bool
    is_into_project: bool
    unchanged: set[str] = field(default_factory=set)
    """The files that an earlier pull has brought, and that are the same on both sides."""
    damaged: list[str] = field(default_factory=list)
    """The files that the store has lost. They are no longer among the entries."""
    newer_here: list[str] = field(default_factory=list)
    """The files that stay as they are here. They are no longer among the entries either."""

    def download(self, paths: Sequence[str], snapshot: str, progress: Progress) -> None:
        run = self.kept.run
        if not self.kept.saved:
            self._download_plain_files()
            return
        for _ in range(_MOST_SNAPSHOTS):
            newer = self._download_packs(snapshot, progress)
            if newer is None:
                return
            self.kept = newer
            self.entries = _entries_to_pull(self.session, newer, paths, is_into_project=self.is_into_project)
            self.damaged = []
            _refuse_obstacles(run, self.entries, self.folder)
        raise InfraError(
            f"{run.id} replaces its files faster than they can be fetched",
            remedy=f"Fetch fewer with `mlops pull {run.id} PATH`, or wait until it has ended.",
        )

    def put_in_place(self) -> list[Path]:
        """Returns the files and links that are here now."""
        run = self.kept.run
        _refuse_obstacles(run, self.entries, self.folder)
        new = {name: _mark(name, self.staged / name) for name, entry in self._wanted().items() if entry.kind != FOLDER}
        sides = self._sides_of_changes(new)
        self.newer_here = sorted(name for name, side in sides.items() if side is Changed.HERE)
        # SQLite would apply a saved journal to the newer database.
        for name in (file + ending for file in self.newer_here for ending in ("", *JOURNALS)):
            for by_name in (new, sides, self.entries):
                by_name.pop(name, None)
        names = sorted(name for name, entry in self.entries.items() if entry.kind != FOLDER)
        journals = _stale_journals(self.entries, self.staged, self.folder)
        own = [name for name in journals if not name.endswith("-shm") and (self.folder / name).stat().st_size]
        try:
            self._refuse([name for name, side in sides.items() if side is Changed.BOTH])
            self._refuse_changed_files([name for name in (*new, *own) if name not in sides], set(new.values()))
        except InfraError:
            if sum(entry.size for entry in self._wanted().values()) < SMALL:
                remove(self.staged)  # A larger download stays for --overwrite.
            raise
        # First, so that the next pull knows the files also if this one is interrupted.
        marks = {*_read_marks(self.kept), *new.values(), *(_source_mark(new[name], self.entries[name]) for name in new)}
        _marks_file(self.kept).write_text("\n".join(sorted(marks)), "ascii")
        for name in journals:
            (self.folder / name).unlink()
        _move(self._wanted(), self.staged, self.folder, is_project=run.kind == "notebook")
        return [self.folder / name for name in names]

    @cached_property
    def _exec_record(self) -> Record | None:
        if self.overwrite or not self.is_into_project:
            return None
        return Record.load(self.kept.run.id, self.folder)

    def _sides_of_changes(self, new: Mapping[str, str]) -> dict[str, Changed]:
        """Returns where each differing file has changed, if `mlops exec` has used this folder."""
        if not (record := self._exec_record):
            return {}
        pulled = _read_marks(self.kept)
        sides = {}
        for name, saved in new.items():
            entry = self.entries[name]
            path = _place(self.folder / name, entry.kind)
            # exec knows a link, and not the file behind it.
            if entry.kind == FILE and (self.folder / name).is_symlink():
                continue
            local = _mark(name, path) if os.path.lexists(path) else ABSENT
            if local != saved:
                sides[name] = side_of_change(record, name, local=local, saved=saved, pulled=pulled)
        # What exec has never changed may still be what the notebook has got, with other line ends.
        return {name: side for name, side in sides.items() if side is not Changed.BOTH or name in record.history}

    def _wanted(self) -> dict[str, Entry]:
        return {name: entry for name, entry in self.entries.items() if name not in self.unchanged}

    def _download_plain_files(self) -> None:
        """Downloads files that are in no snapshot. They have no digests, so none counts as being here already."""

        def download(name: str) -> None:
            self.session.tracking.download(f"{self.kept.run.artifacts}/outputs/{stored_name(name)}", self.staged / name)
            found = (self.staged / name).stat()
            self.entries[name] = Entry(FILE, found.st_mode, found.st_mtime_ns)

        prepare(self.staged, {}, self.folder)
        try:
            in_parallel(download, list(self.entries))
        except BaseException:
            remove(self.staged)
            raise

    def _download_packs(self, snapshot: str, progress: Progress) -> Kept | None:
        """Downloads what is not here. If the run has deleted some of that meanwhile, it returns the newer snapshot."""
        tracking = self.session.tracking
        self._compare_with_local_files()
        prepare(self.staged, self._wanted(), self.folder)
        while True:
            try:
                fetch_entries(tracking, _writable(self._wanted()), self.kept.saved, self.staged, progress)
            except PackError as error:
                newer = Kept.of(self.session, self.kept.run, snapshot)
                if newer.saved != self.kept.saved:
                    return newer
                lacking = {error.pack, *_missing_packs(tracking, self.kept)}
                for name, entry in self._wanted().items():
                    if any(piece.pack in lacking for piece in entry.pieces):
                        self.damaged.append(name)
                        del self.entries[name]
            else:
                return None

    def _compare_with_local_files(self) -> None:
        """Finds the unchanged files, and refuses before a long download what the sizes alone show to be different."""
        marks = _read_marks(self.kept)
        different = []
        self.unchanged = set()
        for name, entry in self.entries.items():
            path = self.folder / name
            if entry.kind != FILE or not path.is_file():
                continue
            if path.stat().st_size != entry.size:
                different.append(name)
            elif _source_mark(_mark(name, path.resolve()), entry) in marks:
                self.unchanged.add(name)
        # After `mlops exec`, only the download shows which side is newer.
        if not self._exec_record:
            self._refuse_changed_files(different, ())

    def _refuse_changed_files(self, names: list[str], new_marks: Collection[str]) -> None:
        """Raises InfraError for a file that is neither the new one, nor a pulled one, nor what a notebook has got."""
        if self.overwrite:
            return
        run = self.kept.run
        known = {*_read_marks(self.kept), *new_marks}
        changed = {}
        for name in names:
            path = _place(self.folder / name, self.entries[name].kind if name in self.entries else FILE)
            if os.path.lexists(path) and _mark(name, path) not in known:
                changed[name] = path
        if changed and run.kind == "notebook":
            for name in self._as_sent(changed):
                del changed[name]
        self._refuse(changed)

    def _refuse(self, changed: Collection[str]) -> None:
        if changed:
            raise InfraError(
                f"Nothing was fetched: these files in {self.folder} have different content",
                details="\n".join(sorted(changed)[:20]),
                remedy=f"mlops pull {self.kept.run.id} --to ANOTHER-FOLDER, or --overwrite to lose them.",
            )

    def _as_sent(self, places: Mapping[str, Path]) -> list[str]:
        """Returns the names of those local files that are still what the notebook has got."""
        tracking = self.session.tracking
        sent = self.staged.with_name("sent")
        try:
            recipe = Recipe.from_json(tracking.download(f"{self.kept.run.artifacts}/mlops.json"))
            fetch_code(tracking, recipe.code, sent)
        except (FormatError, NewerFormatError):
            return []
        same = []
        for name, path in places.items():
            original = sent / path.relative_to(self.folder.resolve())
            if os.path.lexists(original) and (
                _mark(name, original) == _mark(name, path) or is_mended_copy(original, path)
            ):
                same.append(name)
        return same


def _missing_packs(tracking: Tracking, kept: Kept) -> set[str]:
    missing: set[str] = set()
    for copy in kept.saved:
        missing |= copy.snapshot.packs.keys() - copy.borrowed.keys() - tracking.entries(copy.packs_folder).keys()
    return missing


def _stale_journals(entries: Mapping[str, Entry], staged: Path, folder: Path) -> list[str]:
    """Returns the journals of SQLite from an earlier pull. SQLite would apply them to the newer database."""
    files = (name for name, entry in entries.items() if entry.kind == FILE)
    journals = {name + ending: name for name in files for ending in JOURNALS}
    # Path.is_file would raise an error for a name that is too long.
    found = [name for name in journals if name not in entries and os.path.isfile(folder / name)]  # noqa: PTH113
    return [name for name in found if any(_is_database(top / journals[name]) for top in (staged, folder))]


def _is_database(path: Path) -> bool:
    if not path.is_file():
        return False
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
        is_ours = path.is_relative_to(top / staging_name(run.id))
        if has_other_kind or is_ours or (not path.parent.is_dir() and any(map(Path.is_file, path.parents))):
            brief = f"Nothing was fetched: a file or folder is in the way of {folder / name}"
            raise InfraError(brief, remedy=f"mlops pull {run.id} --to ANOTHER-FOLDER")


def _label(kept: Kept) -> str:
    """Returns the name of a pull. A chosen snapshot has its own, because the store may soon have no copy of it."""
    return f"{kept.run.id}-{kept.name}" if kept.is_chosen else kept.run.id


def _marks_file(kept: Kept) -> Path:
    return home() / "pulled" / _label(kept)


def _read_marks(kept: Kept) -> set[str]:
    if not _marks_file(kept).exists():
        return set()
    return set(_marks_file(kept).read_text("ascii").split())


def _source_mark(mark: str, entry: Entry) -> str:
    """Returns a digest which says that the file with this mark has the content of this entry."""
    return digest_of(f"{mark} {entry.pieces}".encode())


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
