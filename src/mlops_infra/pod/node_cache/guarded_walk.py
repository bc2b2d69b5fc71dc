"""Walks through folders in which other people's programs write, without ever following a link out of them.

A name is always relative to the descriptor of its folder, so that holds also if a folder becomes a link meanwhile.
"""

from __future__ import annotations

import errno
import fcntl
import os
import signal
import stat
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import NamedTuple

TO_READ, TO_CHANGE = 0o500, 0o700
"""The rights that the owner of a folder needs."""
_DEEPEST = 200
"""Each level takes a descriptor."""


class Found(NamedTuple):
    """A file, link or folder. `parent` is a descriptor, which is valid until the walk goes on."""

    parent: int
    name: str
    status: os.stat_result

    @property
    def is_folder(self) -> bool:
        return stat.S_ISDIR(self.status.st_mode)

    @property
    def is_file(self) -> bool:
        return stat.S_ISREG(self.status.st_mode)


def look_at(parent: int, name: str) -> Found:
    return Found(parent, name, os.stat(name, dir_fd=parent, follow_symlinks=False))


def open_inside(parent: int, name: str, rights: int, flags: int = 0) -> int:
    """Opens a file or folder to read it, and first gives its owner these rights. Refuses links and mount points."""
    handle = os.open(name, os.O_PATH | os.O_NOFOLLOW | flags, dir_fd=parent)
    try:
        status, itself = os.fstat(handle), Path(f"/proc/self/fd/{handle}")
        if stat.S_IFMT(status.st_mode) not in (stat.S_IFDIR, stat.S_IFREG):
            raise OSError(errno.EINVAL, "it is neither a file nor a folder", name)
        if stat.S_ISDIR(status.st_mode) and status.st_dev != os.fstat(parent).st_dev:
            raise OSError(errno.EXDEV, "another file system is mounted there", name)
        if status.st_mode & rights != rights and status.st_uid == os.geteuid():
            itself.chmod(stat.S_IMODE(status.st_mode) | rights)
        return os.open(itself, os.O_RDONLY | os.O_NONBLOCK)
    finally:
        os.close(handle)


@contextmanager
def entered(top: Path, names: Sequence[str], rights: int) -> Iterator[int]:
    """Yields the descriptor of a folder below `top`."""
    folder = os.open(top, os.O_RDONLY | os.O_DIRECTORY)
    try:
        for name in names:
            outer, folder = folder, open_inside(folder, name, rights, os.O_DIRECTORY)
            os.close(outer)
        yield folder
    finally:
        os.close(folder)


def walk(parent: int, name: str, rights: int, problems: list[OSError], depth: int = 0) -> Iterator[Found]:
    """Yields all at or below this name, each folder after its content. What cannot be read goes to `problems`."""
    try:
        found = look_at(parent, name)
        if found.is_folder:
            if depth > _DEEPEST:
                raise OSError(errno.ELOOP, "its folders are nested too deeply", name)
            folder = open_inside(parent, name, rights, os.O_DIRECTORY)
            try:
                for inner in os.listdir(folder):  # noqa: PTH208 - a descriptor
                    yield from walk(folder, inner, rights, problems, depth + 1)
            finally:
                os.close(folder)
    except FileNotFoundError:
        return
    except OSError as error:
        problems.append(error)
        return
    yield found


def is_open(found: Found) -> bool:
    """Whether any process of the node has this file open or mapped. Raises OSError if that cannot be learned.

    The kernel grants a write lease only on a file that nobody else has open, and only to its owner.
    """
    try:
        file = open_inside(found.parent, found.name, stat.S_IRUSR)
        try:
            # Whoever opens the file during the lease causes a signal. SIGIO would end this process; SIGURG is ignored.
            fcntl.fcntl(file, fcntl.F_SETSIG, signal.SIGURG)
            fcntl.fcntl(file, fcntl.F_SETLEASE, fcntl.F_WRLCK)
        finally:
            os.close(file)
    except (BlockingIOError, FileNotFoundError):
        # A file that has just vanished was renamed by a program, as at the end of a download.
        return True
    return False


def erase(parent: int, name: str, problems: list[OSError]) -> int:
    """Deletes as much as it can of a file or folder. Returns the bytes that this has freed."""
    freed = 0
    for found in walk(parent, name, TO_CHANGE, problems):
        try:
            with suppress(FileNotFoundError):
                (os.rmdir if found.is_folder else os.unlink)(found.name, dir_fd=found.parent)
                if found.is_folder or found.status.st_nlink == 1:
                    freed += found.status.st_blocks * 512
        except OSError as error:
            problems.append(error)
    return freed


def size_of(place: Path) -> int:
    """Returns the bytes that a file or folder takes on its disk."""
    with entered(place.parent, (), TO_READ) as root:
        return sum(found.status.st_blocks * 512 for found in walk(root, place.name, 0, []))
