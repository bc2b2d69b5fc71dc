"""Finds the files that have changed both in the project and in the run that it resumes.

The pod lays that run's files over the new code. Without this check, that would undo a correction of the user's.
"""

from __future__ import annotations

import hashlib
import os
from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from tempfile import TemporaryDirectory

from mlops_infra.client.project.tree_files import Files
from mlops_infra.client.runs.submit import Submission
from mlops_infra.common.text import some_of
from mlops_infra.errors import InfraError
from mlops_infra.pod.common.tracking import Tracking
from mlops_infra.pod.contract.recipe import Earlier, Recipe
from mlops_infra.pod.snapshots.history import History, Saved
from mlops_infra.pod.snapshots.restore import digest_of_file, fetch_code, fetch_entries
from mlops_infra.pod.snapshots.snapshot import FILE, FOLDER, LINK, Entry, FormatError, is_below

_ABSENT = "absent"
_OTHER = "another file or a folder"


def settle_conflicts(submission: Submission, *, overwrite: bool) -> None:
    """Raises InfraError for a file that has changed on both sides, unless the project's version may `overwrite` it."""
    recipe = submission.recipe
    earlier = recipe.resumes
    if not (earlier and submission.code):
        return
    files = submission.code.files
    try:
        versions = _versions(submission.session.tracking, earlier, files)
    except FormatError as error:
        raise InfraError(f"The files of {earlier.id} cannot be compared with the project's: {error}") from None
    own = []
    conflicts = []
    for name, (sent, saved) in versions.items():
        # A release also sends outputs/, which a run never gets. There --resume asks for that run's model.
        if saved == _mark_of_local(files, name) or (recipe.kind == "release" and sent == _ABSENT):
            continue
        own.append(name)
        # The run may have written a file again without changing it.
        if saved != sent:
            conflicts.append(name)
    if conflicts and not overwrite:
        compare = f"`mlops pull {earlier.id}` fetches that run's version."
        remedy = f"{compare} Merge it into yours, and add --overwrite to start with yours."
        if recipe.kind == "release":
            remedy = f"{compare} Copy it into the project, or copy the model there and leave out --resume."
        raise InfraError(
            f"Nothing was started: changed both here and in {earlier.id}: {some_of(conflicts)}", remedy=remedy
        )
    submission.recipe = replace(recipe, resumes=replace(earlier, overwritten=own))


def _versions(tracking: Tracking, earlier: Earlier, files: Files) -> dict[str, tuple[str, str]]:
    """Returns the edited files that the run has touched, each with the marks of its sent and its saved version."""
    commits = [commit for commit in History(tracking, earlier.artifacts).commits() if commit.is_whole]
    parts = next((commit.saved for commit in commits if earlier.generation in (0, commit.generation)), [])
    entries: dict[str, Entry] = {}
    for part in reversed(parts):
        entries |= {path: entry for path, entry in part.snapshot.entries.items() if not entry.is_partial}
    replaced = {path for path, entry in entries.items() if entry.kind != FOLDER}
    replaced.update(path for part in parts for path in part.snapshot.deleted)
    touched = {name for name in files if name in entries or is_below(name, replaced)}
    if not touched:
        return {}
    code = Recipe.from_json(tracking.download(f"{earlier.artifacts}/mlops.json")).code
    with TemporaryDirectory() as scratch:
        sent = Path(scratch, "sent")
        fetch_code(tracking, code, sent, only=touched)
        marks = {name: _mark_of(sent / name) for name in sorted(touched)}
        edited = {name: mark for name, mark in marks.items() if mark != _mark_of_local(files, name)}
        sizes = {name: {files.size_of(name), _size_of(sent / name)} for name in edited}
        saved = _marks_of_saved(tracking, parts, entries, sizes, Path(scratch, "saved"))
    return {name: (mark, saved[name]) for name, mark in edited.items()}


def _marks_of_saved(
    tracking: Tracking,
    parts: Sequence[Saved],
    entries: Mapping[str, Entry],
    sizes: Mapping[str, Collection[int]],
    top: Path,
) -> dict[str, str]:
    """Downloads only the files that have one of the `sizes` of their other versions."""
    marks = {}
    wanted = {}
    for name in sizes:
        entry = entries.get(name)
        if entry is None:
            marks[name] = _ABSENT
        elif entry.kind == LINK:
            marks[name] = f"link to {entry.target}"
        elif entry.kind == FILE and entry.size in sizes[name]:
            wanted[name] = entry._replace(mode=0o600)
        else:
            marks[name] = _OTHER
    fetch_entries(tracking, wanted, parts, top)
    return marks | {name: _mark_of(top / name) for name in wanted}


def _size_of(path: Path) -> int:
    return path.lstat().st_size if os.path.lexists(path) else -1


def _mark_of(path: Path) -> str:
    if path.is_symlink():
        return f"link to {path.readlink().as_posix()}"
    return digest_of_file(path) if path.is_file() else _ABSENT


def _mark_of_local(files: Files, name: str) -> str:
    if target := files.target_of(name):
        return f"link to {target}"
    return hashlib.sha256(files[name]).hexdigest()
