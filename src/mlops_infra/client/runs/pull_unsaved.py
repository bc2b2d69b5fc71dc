"""`mlops pull --unsaved`: lists and fetches the files that a run has left unsaved on its nodes."""

from __future__ import annotations

import filecmp
import json
import os
import posixpath
import shutil
import tarfile
from collections.abc import Callable, Iterable, Sequence
from contextlib import ExitStack
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path, PurePath, PurePosixPath
from typing import BinaryIO, NamedTuple

from mlops_infra.client.base.login import NEW_GRANT
from mlops_infra.client.base.session import Session
from mlops_infra.client.runs.pod_access import may_use
from mlops_infra.client.runs.pull import Pulled
from mlops_infra.client.runs.runs import Run
from mlops_infra.client.runs.save_status import reading_files
from mlops_infra.client.runs.saved_files import Listing, SavedFile
from mlops_infra.client.runs.sender_pod import Sender, sender_for
from mlops_infra.client.runs.staging import staging, staging_name
from mlops_infra.common.text import some_of
from mlops_infra.errors import InfraError
from mlops_infra.pod.snapshots.history import places_of_leftovers
from mlops_infra.pod.snapshots.home import HOME, TMP, path_in_spool, with_tilde
from mlops_infra.pod.snapshots.packs import remove
from mlops_infra.pod.snapshots.snapshot import SHOWN_AS, is_inside

_OTHER_FOLDER = "Choose another folder with --to."
_RANGES_AT_ONCE = 200
"""The arguments of `exec` are in its URL."""
_SAME_TIME = 0.001


class _File(NamedTuple):
    """A file or link on a node. `name` is its path in the pulled folder, and `position` its place in the listing."""

    name: str
    in_spool: str
    size: int
    mtime: float
    position: int


@dataclass
class _Found:
    """The files of each pod that has answered, and the folder that they get."""

    files: dict[Sender, list[_File]] = field(default_factory=dict)
    folders: dict[Sender, str] = field(default_factory=dict)
    notices: list[str] = field(default_factory=list)
    problems: list[InfraError] = field(default_factory=list)


def list_unsaved(session: Session, run: Run, paths: Sequence[str]) -> Listing:
    with ExitStack() as senders:
        found = _find(session, run, paths, senders)
    files = [SavedFile(file.name, file.size) for files in found.files.values() for file in files]
    files.sort(key=lambda file: file.path)
    return Listing("", files, [], [*found.notices, *(problem.brief for problem in found.problems)])


def pull_unsaved(
    session: Session, run: Run, folder: Path, *, paths: Sequence[str], overwrite: bool, say: Callable[[str], None]
) -> Pulled:
    """Fetches the leftovers that are not in the folder yet. Those of several pods each get a folder in it."""
    is_new = not folder.exists()
    # An interrupted pull leaves its folder behind, and a killed one also its downloads.
    is_empty = all(path.name == staging_name(f"{run.id}-unsaved") for path in folder.glob("*"))
    present = []
    with ExitStack() as senders:
        found = _find(session, run, paths, senders)
        with staging(f"{run.id}-unsaved", folder, lambda _: None) as staged:
            remove(staged)  # A pull that was killed may have left half a file.
            try:
                for sender, files in found.files.items():
                    missing = [file for file in files if not _is_here(file, folder)]
                    try:
                        if missing:
                            say(f"fetching the unsaved files from {sender.node}")
                            _fetch(sender, missing, staged, found.folders[sender])
                        present += [folder / file.name for file in files]
                    except InfraError as error:
                        remove(staged / found.folders[sender])
                        found.problems.append(error)
                _move(staged, folder, overwrite=overwrite)
            finally:
                remove(staged)
    if found.problems and not present:
        if is_new:
            folder.rmdir()
        raise found.problems[0]
    if is_empty:
        # Otherwise the next commit, or the next run, might take a secret along.
        (folder / ".gitignore").write_text("*\n", "ascii")
    return Pulled(sorted(present), found.notices, next(iter(found.problems), None))


def _find(session: Session, run: Run, paths: Sequence[str], senders: ExitStack) -> _Found:
    """Asks the nodes for the files at and below these paths, or for all. Raises InfraError if none answers."""
    if not may_use(session, "exec"):
        raise InfraError("Only an operator can fetch unsaved files, because they may hold secrets", remedy=NEW_GRANT)
    with reading_files(run):
        places = places_of_leftovers(session.tracking, run.artifacts)
    if not places:
        ending = "has left no unsaved files on a node" if run.has_ended else "has not ended"
        raise InfraError(f"{run.id} {ending}", remedy=f"To fetch its saved files: mlops pull {run.id}")
    found = _Found()
    for place in places:
        folder = PurePosixPath(place).name if len(places) > 1 else ""
        try:
            sender = senders.enter_context(sender_for(session, place))
            files, said = sender.run((), partial(_read_listing, folder=folder))
            if not (files or said):
                raise InfraError(
                    f"The unsaved files are no longer on {sender.node}: it has needed their room, or they were removed"
                )
        except InfraError as error:
            found.problems.append(error)
            continue
        found.files[sender] = [file for file in files if not paths or any(_is_at(file, path) for path in paths)]
        found.folders[sender] = folder
        found.notices += said
    if not found.files:
        raise found.problems[0]
    for path in paths:
        if not (found.problems or any(_is_at(file, path) for files in found.files.values() for file in files)):
            remedy = f"mlops pull {run.id} --unsaved --list"
            raise InfraError(f"{run.id} has no unsaved file or folder {path}", remedy=remedy)
    return found


def _read_listing(stream: BinaryIO, folder: str) -> list[_File]:
    files = []
    for position, (in_spool, size, mtime) in enumerate(json.load(stream)):
        files.append(_File(posixpath.join(folder, _local_name(in_spool)), in_spool, size, mtime, position))
    return files


def _is_at(file: _File, given: str) -> bool:
    """Whether a file is at or below a path, as either `--list` or the run's log writes it."""
    path = posixpath.normpath(PurePath(given).as_posix())
    in_snapshot = path
    for root in (HOME, TMP):
        start = with_tilde(f"{root}/")
        if path.startswith(start):
            in_snapshot = f"{root}/{path.removeprefix(start)}"
    return is_inside(file.name, path) or is_inside(file.in_spool, path_in_spool(in_snapshot))


def _is_here(file: _File, folder: Path) -> bool:
    """Whether an earlier pull has brought the file. It has set the time, which any change here would have moved."""
    path = folder / file.name
    if path.is_symlink() or not path.is_file():
        return False
    status = path.stat()
    return status.st_size == file.size and abs(status.st_mtime - file.mtime) < _SAME_TIME


def _fetch(sender: Sender, files: Sequence[_File], staged: Path, folder: str) -> None:
    ranges = _ranges_of(file.position for file in files)
    links: dict[Path, str] = {}
    for start in range(0, len(ranges), _RANGES_AT_ONCE):
        more, _ = sender.run(ranges[start : start + _RANGES_AT_ONCE], partial(_unpack, target=staged / folder))
        links |= more
    # Last, and the innermost first, so that nothing is written through one.
    for path in sorted(links, reverse=True):
        path.parent.mkdir(parents=True, exist_ok=True)
        if not os.path.lexists(path):
            path.symlink_to(links[path])
    if not all(os.path.lexists(staged / file.name) for file in files):
        raise InfraError(f"{sender.node} has deleted unsaved files meanwhile", remedy="Try again.")


def _ranges_of(positions: Iterable[int]) -> list[str]:
    """Returns rising numbers as `FIRST-LAST`."""
    ranges: list[list[int]] = []
    for position in positions:
        if ranges and ranges[-1][1] == position - 1:
            ranges[-1][1] = position
        else:
            ranges.append([position, position])
    return [f"{first}-{last}" for first, last in ranges]


def _local_name(in_spool: str) -> str:
    """Returns the name of a leftover in the pulled folder. Raises TarError for one that would lead out of it."""
    if not {"", ".", ".."}.isdisjoint(in_spool.replace("\\", "/").split("/")) or (os.name == "nt" and ":" in in_spool):
        raise tarfile.TarError(f"it has the path {in_spool!a}")
    for root, shown in (("", "project-files"), (HOME, SHOWN_AS[HOME]), (TMP, SHOWN_AS[TMP])):
        if in_spool.startswith(start := f"{path_in_spool(root)}/"):
            return f"{shown}/{in_spool.removeprefix(start)}"
    raise tarfile.TarError(f"it has the path {in_spool!a}")


def _unpack(stream: BinaryIO, target: Path) -> dict[Path, str]:
    """Writes the files of an archive, and returns its links. Python 3.11.2 has no safe `extractall`."""
    links = {}
    with tarfile.open(fileobj=stream, mode="r|") as archive:
        for member in archive:
            path = target / _local_name(member.name)
            if member.issym():
                links[path] = member.linkname
            elif member.isfile() and (content := archive.extractfile(member)):
                path.parent.mkdir(parents=True, exist_ok=True)
                with path.open("wb") as file:
                    shutil.copyfileobj(content, file)
                path.chmod(member.mode & 0o700 | 0o600)
                os.utime(path, (member.mtime, member.mtime))
    return links


def _move(staged: Path, folder: Path, *, overwrite: bool) -> None:
    """Moves the fetched files and links into place."""
    names = [path.relative_to(staged) for path in sorted(staged.rglob("*")) if path.is_symlink() or path.is_file()]
    for name in names:
        if not (folder / name).parent.resolve().is_relative_to(folder.resolve()) or _is_folder(folder / name):
            raise InfraError(f"Nothing was fetched: something is in the way of {folder / name}", remedy=_OTHER_FOLDER)
    different = [name.as_posix() for name in names if _differs(folder / name, staged / name)]
    if different and not overwrite:
        raise InfraError(
            f"Nothing was fetched: these files in {folder} have different content: {some_of(different)}",
            remedy=f"{_OTHER_FOLDER} Or add --overwrite to lose them.",
        )
    for name in names:
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (staged / name).replace(folder / name)


def _is_folder(path: Path) -> bool:
    return path.is_dir() and not path.is_symlink()


def _differs(present: Path, new: Path) -> bool:
    if present.is_symlink() and new.is_symlink():
        return present.readlink() != new.readlink()
    if not os.path.lexists(present):
        return False
    return present.is_symlink() or new.is_symlink() or not filecmp.cmp(present, new, shallow=False)
