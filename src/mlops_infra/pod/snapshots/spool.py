"""A pod's folder on its node, with all that is not in the store yet.

It outlasts its pod. The pod holds a lock on it, and the node keeper saves what it finds without one.

    origin.json    the pod and its run
    proof          what MLflow asks of a node keeper that writes to this run
    packs/, list   a snapshot that waits for its upload
    log, end       the log and the run's status, if MLflow has not got them
    work/, tmp/    the pod's /work and /tmp
    code, state    the project's folder before the program, and what the latest snapshot has of it
    ending         the project's folder after the program
    stop           a mark: the node keeper stops the program, because it fills the disk
    lost           the files that are missing in the stored last snapshot
    saved          a mark: nothing is left to store
    reusable-*     lists of stored files that the run's next pod can take from work/ and tmp/
    leftovers      the list of unsaved paths that stay in work/ and tmp/ until the room is needed
    leftovers.deleted  those of them that have gone for that, while small ones stay

A stored spool may have no proof, and may have only the files up to `end`.
"""

from __future__ import annotations

import errno
import fcntl
import json
import os
import shutil
from collections.abc import Collection, Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import asdict
from pathlib import Path
from typing import BinaryIO

from mlops_infra.pod.contract.notes import Origin
from mlops_infra.pod.snapshots.packs import checked

UNSAVED = "unsaved"
"""The folder in a namespace's cache with the spools that have no work/."""
ORIGIN, ENDING, SAVED, STOP = "origin.json", "ending", "saved", "stop"
_PROOF = "proof"
_LARGEST_FILE = 2**29


class Spool:
    """A spool that this process has locked.

    Any pod of the namespace can change it, and the keeper can read the folders of other teams. So its folders are
    reached through their descriptors, and no link is followed.
    """

    def __init__(self, place: Path, origin: Origin | None = None, proof: str = "") -> None:
        """Creates the spool of `origin`, or opens one. Opening raises BlockingIOError while another process has it."""
        with ExitStack() as opened:
            if origin:
                (place / "packs").mkdir(parents=True, exist_ok=True)
            self.folder = opened.enter_context(pinned(place))
            self._packs = opened.enter_context(pinned(self.folder / "packs"))
            fcntl.flock(int(self.folder.name), fcntl.LOCK_EX if origin else fcntl.LOCK_EX | fcntl.LOCK_NB)
            if proof:
                # Before the origin, from which on the node keeper takes the folder for a spool.
                write_file(self.folder / _PROOF, proof.encode())
            if origin:
                self.set_origin(origin)
            else:
                self.origin = Origin.of(json.loads(read_file(self.folder / ORIGIN)))
                with suppress(FileNotFoundError):
                    proof = read_file(self.folder / _PROOF).decode("latin-1")
            self._opened = opened.pop_all()
        self.place = place
        self.proof = proof
        self.list_file = self.folder / "list"
        self.log_file = self.folder / "log"
        self.end_file = self.folder / "end"

    def set_origin(self, origin: Origin) -> None:
        write_file(self.folder / ORIGIN, json.dumps(asdict(origin)).encode())
        self.origin = origin

    def close(self) -> None:
        self._opened.close()

    def delete(self) -> None:
        shutil.rmtree(self.place, ignore_errors=True)

    def packs(self) -> dict[str, int]:
        """Returns the size of each pack."""
        return {file.name: file.lstat().st_size for file in self._packs.iterdir()}

    def add_pack(self, digest: str, content: bytes) -> None:
        if not (self._packs / digest).exists():
            write_file(self._packs / digest, content, survives_power_cut=False)

    def read_pack(self, digest: str) -> bytes:
        """Raises PackError for a pack that a power cut has damaged."""
        return checked(read_file(self._packs / digest), digest)

    def keep_only(self, packs: Collection[str]) -> None:
        for file in self._packs.iterdir():
            if file.name not in packs:
                file.unlink()


@contextmanager
def pinned(folder: Path) -> Iterator[Path]:
    """Yields a path that leads to this folder whatever is renamed meanwhile. Raises OSError for a link."""
    descriptor = os.open(folder, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW)
    try:
        yield Path(f"/proc/self/fd/{descriptor}")
    finally:
        os.close(descriptor)


@contextmanager
def pinned_inside(path: Path, top: Path) -> Iterator[Path]:
    """Yields a path that leads to this file or folder. Raises OSError if a link has led out of `top`."""
    descriptor = os.open(path, os.O_PATH)
    try:
        itself = Path(f"/proc/self/fd/{descriptor}")
        if not itself.readlink().is_relative_to(top):
            raise OSError(errno.EXDEV, "a link leads out of the run's folder")
        yield itself
    finally:
        os.close(descriptor)


def open_file(path: Path) -> BinaryIO:
    """Opens a file for reading. Raises OSError for a link, and does not wait for the writer of a pipe."""
    return os.fdopen(os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK), "rb")


def read_file(path: Path) -> bytes:
    with open_file(path) as file:
        return file.read(min(os.fstat(file.fileno()).st_size, _LARGEST_FILE))


def write_file(path: Path, content: bytes, *, survives_power_cut: bool = True) -> None:
    """Writes a file so that it has its name only when it is whole. It follows no link."""
    temporary = path.with_name(f"{path.name}.new")
    try:
        temporary.unlink(missing_ok=True)
        with temporary.open("xb") as file:
            file.write(content)
            if survives_power_cut:
                file.flush()
                os.fsync(file.fileno())
        temporary.replace(path)
    except OSError:
        with suppress(OSError):
            temporary.unlink()
        raise
