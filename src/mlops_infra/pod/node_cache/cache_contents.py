"""What is in the cache of one namespace, and how an entry is deleted unless it is in use.

An entry is what goes as a whole: an environment, a data set, a model, or any other file or folder at the top.
"""

from __future__ import annotations

import fcntl
import os
import time
import uuid
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, field
from enum import Enum, auto
from pathlib import Path

from mlops_infra.pod.node_cache.guarded_walk import (
    TO_CHANGE,
    TO_READ,
    Found,
    entered,
    erase,
    is_open,
    look_at,
    open_inside,
    walk,
)

VIEWS, LOCKS = "views", "locks"
RESERVED_SECONDS = 600
"""How far in the future a pod may put the time of an entry's file `used`, to keep the entry until then."""
_UNSAVED = "unsaved"
_UV_LOCK = ".lock"
_TRASH = ".pruned-"
_SETTLED = 30
"""Seconds for which an entry without a lock stays after its last use: between two files a download has none open."""
_STALE = 600
"""The age of a view or lock that is a leftover. The kubelet may create a view before its pod has the lock."""


class Kind(Enum):
    ENVIRONMENT = auto()
    DATA = auto()
    VIEW = auto()
    LOCK = auto()
    UV = auto()
    TRASH = auto()
    OTHER = auto()


_KINDS_BY_FOLDER = {"environments": Kind.ENVIRONMENT, "data": Kind.DATA, VIEWS: Kind.VIEW}
"""A pod that uses `FOLDER/NAME` holds a shared lock on `locks/NAME`."""
_SHELVES = {
    *_KINDS_BY_FOLDER,
    LOCKS,
    "code",
    "huggingface",
    *(f"huggingface/{name}" for name in ("hub", "datasets", "xet", "assets")),
    "torch",
    "torch/hub",
    "torch/hub/checkpoints",
}
"""The folders that are no entries themselves: each thing in them is one."""


class SparedError(Exception):
    """An entry stays. The argument is the reason."""


@dataclass(frozen=True)
class CacheEntry:
    """What pruning deletes as a whole. `path` is relative to the cache, and `used` is a time.

    `size` has a share of each file with several links.
    """

    path: str
    kind: Kind
    size: int
    used: float

    @property
    def name(self) -> str:
        return self.path.rpartition("/")[2]

    @property
    def is_leftover(self) -> bool:
        """Whether nobody can want it again, so that it goes however much room there is."""
        return self.kind is Kind.TRASH or (self.kind in (Kind.VIEW, Kind.LOCK) and time.time() - self.used > _STALE)


@dataclass
class Contents:
    """One measurement of a cache, and what has become of its entries since. `size` is without `unsaved`."""

    root: Path
    size: int = 0
    unsaved: int = 0
    entries: list[CacheEntry] = field(default_factory=list)
    deleted: dict[CacheEntry, int] = field(default_factory=dict)
    """The bytes that each has freed."""
    spared: dict[CacheEntry, str] = field(default_factory=dict)
    """Why each has stayed."""

    @classmethod
    def measured(cls, root: Path) -> Contents:
        """Raises OSError only if the cache itself cannot be read."""
        contents = cls(root)
        with entered(root, (), TO_READ) as top:
            entries = list(_entries_in(top, ""))
            contents.unsaved = sum(map(_share, walk(top, _UNSAVED, TO_READ, [])))
        # A pod may be waiting for the lock of an entry, and must find the same file as those after it.
        locked = {entry.name for entry in entries if entry.kind in _KINDS_BY_FOLDER.values()}
        contents.entries = [
            entry
            for entry in entries
            if entry.kind is not Kind.LOCK or entry.name.removesuffix(".install") not in locked
        ]
        contents.size = sum(entry.size for entry in contents.entries)
        return contents

    def delete(self, entry: CacheEntry) -> None:
        """Deletes an entry, or notes why it stays. Each is tried once."""
        if entry in self.deleted or entry in self.spared:
            return
        problems: list[OSError] = []
        try:
            self.deleted[entry] = _delete(self.root, entry, problems)
            self.size -= self.deleted[entry]
        except SparedError as error:
            self.spared[entry] = str(error)
        except FileNotFoundError:
            self.deleted[entry] = 0
            self.size -= entry.size
        except OSError as error:
            problems.append(error)
        if problems:
            self.spared[entry] = f"cannot be deleted: {problems[0].strerror}"


# --- measuring


def _entries_in(folder: int, shelf: str) -> Iterator[CacheEntry]:
    for name in os.listdir(folder):
        path = f"{shelf}/{name}" if shelf else name
        if path == _UNSAVED:
            continue
        try:
            found = look_at(folder, name)
            if path in _SHELVES and found.is_folder:
                inner = open_inside(folder, name, TO_READ, os.O_DIRECTORY)
                try:
                    yield from _entries_in(inner, path)
                finally:
                    os.close(inner)
            else:
                yield _measured(found, path, _kind(shelf, found))
        except FileNotFoundError:
            continue
        except OSError:
            # The attempt to delete it tells what is wrong.
            yield CacheEntry(path, Kind.OTHER, 0, 0)


def _kind(shelf: str, found: Found) -> Kind:
    if not shelf and found.name.startswith(_TRASH):
        return Kind.TRASH
    if not shelf and found.name == "uv" and found.is_folder:
        return Kind.UV
    if shelf == LOCKS and found.is_file and not found.status.st_size:
        return Kind.LOCK
    return _KINDS_BY_FOLDER.get(shelf, Kind.OTHER) if found.is_folder else Kind.OTHER


def _measured(top: Found, path: str, kind: Kind) -> CacheEntry:
    size, used = 0, 0.0
    for found in walk(top.parent, top.name, TO_READ, []):
        size, used = size + _share(found), max(used, _last_use(found))
    if kind in (Kind.ENVIRONMENT, Kind.DATA):
        # Without this file it was left half made.
        used = 0.0
        with suppress(OSError):
            used = look_at(top.parent, f"{top.name}/used").status.st_mtime
    elif kind is Kind.VIEW or path.startswith("code/"):
        used = top.status.st_mtime
    return CacheEntry(path, kind, size, used)


def _share(found: Found) -> int:
    """Returns one link's share of a file's size. So the file counts once, without a list of all files."""
    return found.status.st_blocks * 512 // (1 if found.is_folder else max(found.status.st_nlink, 1))


def _last_use(found: Found) -> float:
    # The access time of a folder is that of the last measurement. A time in the future, as from an archive, is no use.
    times = (found.status.st_mtime, found.status.st_atime) if found.is_file else (found.status.st_mtime,)
    soon = time.time() + _SETTLED
    return max((moment for moment in times if moment < soon), default=0.0)


# --- deleting


def _delete(root: Path, entry: CacheEntry, problems: list[OSError]) -> int:
    """Returns the freed bytes. Raises SparedError or OSError if nothing was deleted."""
    if entry.kind in (Kind.VIEW, Kind.LOCK) and not entry.is_leftover:
        raise SparedError("a pod has just made it")
    with ExitStack() as stack:
        top = stack.enter_context(entered(root, (), TO_READ))
        parent = stack.enter_context(entered(root, entry.path.split("/")[:-1], TO_CHANGE))
        if entry.kind is Kind.TRASH:
            return erase(parent, entry.name, problems)
        with _locked(root, entry) as lock:
            _check_unused(parent, entry, lock)
            if entry.kind is Kind.UV:
                # As `uv cache clean` does it, which this image may not have. Whoever waits for the lock needs its file.
                uv = stack.enter_context(entered(root, [entry.name], TO_CHANGE))
                doomed = [look_at(uv, name) for name in os.listdir(uv) if name != _UV_LOCK]  # noqa: PTH208
            else:
                doomed = [look_at(parent, entry.name)]
            # Pods wait for the lock, so what takes long comes after it.
            moved, freed = [], 0
            for found in doomed:
                if name := _moved_away(found, top):
                    moved.append(name)
                else:
                    freed += _erase_in_place(found, problems)
        return freed + sum(erase(top, name, problems) for name in moved)


@contextmanager
def _locked(root: Path, entry: CacheEntry) -> Iterator[int | None]:
    """Keeps the users of an entry out. Gives the inode of its lock, or None for a kind that has none."""
    if entry.kind is Kind.OTHER:
        yield None
        return
    folder, name = (entry.name, _UV_LOCK) if entry.kind is Kind.UV else (LOCKS, entry.name)
    with entered(root, (), TO_READ) as top, suppress(FileExistsError):
        os.mkdir(folder, dir_fd=top)
    with entered(root, [folder], TO_CHANGE) as locks:
        lock = os.open(name, os.O_RDONLY | os.O_CREAT | os.O_NOFOLLOW | os.O_NONBLOCK, 0o644, dir_fd=locks)
    try:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise SparedError("a pod uses it") from None
        if not (status := os.fstat(lock)).st_nlink:
            raise SparedError("another pod prunes it")
        yield status.st_ino
    finally:
        os.close(lock)


def _check_unused(parent: int, entry: CacheEntry, lock: int | None) -> None:
    """Raises SparedError if a program uses the entry, or if nothing tells whether one does."""
    with suppress(OSError):
        if 0 < look_at(parent, f"{entry.name}/used").status.st_mtime - time.time() <= RESERVED_SECONDS:
            raise SparedError("a replica is starting with it")
    problems: list[OSError] = []
    for found in walk(parent, entry.name, TO_READ, problems):
        if lock is None and time.time() - _last_use(found) < _SETTLED:
            raise SparedError("it is being written or read")
        # uv links one file into all environments, so it is open in all of them when one is in use.
        is_shared = entry.kind in (Kind.ENVIRONMENT, Kind.UV) and found.status.st_nlink > 1
        if not found.is_file or is_shared or found.status.st_ino == lock:
            continue
        try:
            if is_open(found):
                raise SparedError("a program has it open")
        except OSError as error:
            # Where there is a lock, it has answered.
            if lock is None:
                problems.append(error)
    if problems:
        raise SparedError(f"it is unknown whether it is in use: {problems[0].strerror}")


def _moved_away(found: Found, top: int) -> str | None:
    """Renames a folder, so that no program finds half of it, even after a crash. Returns its new name."""
    if not found.is_folder:
        return None
    name = f"{_TRASH}{uuid.uuid4().hex}"
    try:
        # A folder that moves must be writable itself.
        os.close(open_inside(found.parent, found.name, TO_CHANGE, os.O_DIRECTORY))
        os.rename(found.name, name, src_dir_fd=found.parent, dst_dir_fd=top)
    except OSError:
        # A disk that is quite full may have no room for a name.
        return None
    return name


def _erase_in_place(found: Found, problems: list[OSError]) -> int:
    """Deletes a file, or a folder that could not be moved. Without `used` no pod takes the rest for whole."""
    freed = 0
    with suppress(OSError):
        folder = open_inside(found.parent, found.name, TO_CHANGE, os.O_DIRECTORY)
        freed = erase(folder, "used", problems)
        os.close(folder)
    return freed + erase(found.parent, found.name, problems)
