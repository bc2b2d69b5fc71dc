"""The folder on the node in which a snapshot waits until it is in the store.

It outlasts its pod. The pod holds a lock on it, and the node's keeper uploads what it finds without one.
"""

from __future__ import annotations

import fcntl
import json
import os
import shutil
import time
from collections.abc import Callable, Collection, Iterator, Mapping
from contextlib import ExitStack, contextmanager
from dataclasses import asdict
from pathlib import Path
from typing import BinaryIO

from mlops_infra.pod.common.notes import Origin
from mlops_infra.pod.common.tracking import Tracking
from mlops_infra.pod.common.web import Json
from mlops_infra.pod.snapshots.generations import generations, list_name
from mlops_infra.pod.snapshots.packs import checked, in_parallel
from mlops_infra.pod.snapshots.snapshot import SNAPSHOTS, Snapshot, packs_name

UNSAVED = "unsaved"
"""The folder of all spools in a namespace's cache."""
_ORIGIN = "origin.json"
_LARGEST_FILE = 2**27
_GARBAGE_SECONDS = 600
"""How long a pack stays after the last list that names it, for a `mlops pull` or a backup that has read that list."""
_GARBAGE_BYTES = 256 * 2**20
"""Packs go sooner if they take this much more room than the snapshot itself."""


class MissingPacksError(Exception):
    """Packs that were stored are gone, as after a restore of the store. The argument is the set of their digests."""


class InterruptedUploadError(Exception):
    """An upload was given up, because a newer snapshot is to be taken."""


class Spool:
    """A spool that this process has locked.

    Any pod of the namespace can change it, and the keeper can read the caches of other teams. So its folders are
    reached through their descriptors, and no link is followed.
    """

    def __init__(self, place: Path, *, waits: bool = True) -> None:
        """Opens the spool at `place`. Raises BlockingIOError if another process has it, unless it `waits`."""
        with ExitStack() as opened:
            self.folder = opened.enter_context(pinned(place))
            self._packs = opened.enter_context(pinned(self.folder / "packs"))
            fcntl.flock(int(self.folder.name), fcntl.LOCK_EX if waits else fcntl.LOCK_EX | fcntl.LOCK_NB)
            self.origin = Origin.of(json.loads(read_file(self.folder / _ORIGIN)))
            self._opened = opened.pop_all()
        self.place = place
        self.list_file, self.log_file, self.end_file = (self.folder / name for name in ("list", "log", "end"))
        self._snapshots = f"{self.origin.artifacts}/{SNAPSHOTS}"
        self._stored_packs = f"{self._snapshots}/{packs_name(self.origin.rank)}"
        self._garbage: dict[str, tuple[float, int]] = {}
        """Since when each stored pack has been in no list, and its size."""
        self._committed: set[str] | None = None
        """The packs that this pod's stored list may name; None before its first commit."""
        self._has_earlier_lists = True

    @classmethod
    def create(cls, place: Path, origin: Origin) -> Spool:
        # The keeper passes over hidden folders, so it cannot take this one for abandoned before it is locked.
        hidden = place.with_name(f".{place.name}")
        (hidden / "packs").mkdir(parents=True, exist_ok=True)
        _write(hidden / _ORIGIN, json.dumps(asdict(origin)).encode())
        spool = cls(hidden)
        spool.place = hidden.rename(place)
        return spool

    def set_origin(self, origin: Origin) -> None:
        _write(self.folder / _ORIGIN, json.dumps(asdict(origin)).encode())
        self.origin = origin

    @property
    def has_garbage(self) -> bool:
        return bool(self._garbage)

    def close(self) -> None:
        self._opened.close()

    def delete(self) -> None:
        shutil.rmtree(self.place, ignore_errors=True)

    def add_pack(self, digest: str, content: bytes) -> None:
        if not (self._packs / digest).exists():
            _write(self._packs / digest, content)

    def send_pack(self, tracking: Tracking, digest: str, content: bytes) -> None:
        tracking.upload(f"{self._stored_packs}/{digest}", content)

    def set_list(self, snapshot: Snapshot, more_packs: Collection[str]) -> None:
        """Makes this the waiting snapshot. `more_packs` are those that a later one will name."""
        try:
            _write(self.list_file, snapshot.to_bytes())
        except OSError:
            self.list_file.unlink(missing_ok=True)  # The disk is full, but the pod itself can still upload.
        for file in self._packs.iterdir():
            if file.name not in snapshot.packs and file.name not in more_packs:
                file.unlink()

    def upload(
        self,
        tracking: Tracking,
        snapshot: Snapshot,
        more_packs: Collection[str] = (),
        before_each: Callable[[], None] = lambda: None,
    ) -> None:
        """Stores the packs, and then commits the snapshot by its list.

        Raises RequestError, MissingPacksError, or FormatError for a pack that a power cut has damaged.
        """
        stored = tracking.entries(self._stored_packs)
        wanted = {*snapshot.packs, *more_packs}
        waiting = {file.name for file in self._packs.iterdir()} & wanted
        if missing := wanted - stored.keys() - waiting:
            raise MissingPacksError(missing)

        def send(digest: str) -> None:
            if digest not in stored:
                before_each()
                self.send_pack(tracking, digest, checked(read_file(self._packs / digest), digest))
            (self._packs / digest).unlink()

        if self._committed is not None:
            self._note_garbage(stored, wanted | self._committed)
        in_parallel(send, sorted(waiting))
        if self._committed is not None:
            self._committed.update(snapshot.packs)  # The list may arrive although its request fails.
        tracking.upload(f"{self._snapshots}/{list_name(self.origin.rank, self.origin.generation)}", snapshot.to_bytes())
        self.list_file.unlink(missing_ok=True)
        self._committed = set(snapshot.packs)
        self._note_garbage(stored, wanted)

    def _note_garbage(self, stored: Mapping[str, Json], needed: set[str]) -> None:
        now = time.monotonic()
        self._garbage = {
            digest: self._garbage.get(digest) or (now, int(stored[digest].get("file_size", 0)))
            for digest in stored.keys() - needed
        }

    def is_superseded(self, tracking: Tracking) -> bool:
        """Whether a later pod of this rank has committed a snapshot."""
        return any(generation > self.origin.generation for generation in self._generations(tracking))

    def collect_garbage(self, tracking: Tracking, kept_bytes: int | None = None) -> None:
        """Deletes packs that no list names any more: all of them, or those that have had their time.

        `kept_bytes` is the size of the snapshot.
        """
        due, room = [], (kept_bytes or 0) + _GARBAGE_BYTES
        for digest, (since, size) in sorted(self._garbage.items(), key=lambda item: item[1], reverse=True):
            room -= size
            if kept_bytes is None or room < 0 or time.monotonic() - since > _GARBAGE_SECONDS:
                due.append(digest)
        if self._committed is None or not (due or self._has_earlier_lists):
            return
        found = self._generations(tracking)
        # A pod whose node was cut off must not take the packs of its successor for garbage.
        if not found or found[-1] != self.origin.generation:
            return
        for earlier in found[:-1]:
            tracking.delete(f"{self._snapshots}/{list_name(self.origin.rank, earlier)}")
        self._has_earlier_lists = False

        def delete(digest: str) -> None:
            tracking.delete(f"{self._stored_packs}/{digest}")
            del self._garbage[digest]

        in_parallel(delete, due)

    def _generations(self, tracking: Tracking) -> list[int]:
        return generations(tracking.entries(self._snapshots)).get(self.origin.rank, [])


@contextmanager
def pinned(folder: Path) -> Iterator[Path]:
    """Yields a path that leads to this folder whatever is renamed meanwhile. Raises OSError for a link."""
    descriptor = os.open(folder, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW)
    try:
        yield Path(f"/proc/self/fd/{descriptor}")
    finally:
        os.close(descriptor)


def open_file(path: Path) -> BinaryIO:
    """Opens a file for reading. Raises OSError for a link, and does not wait for the writer of a pipe."""
    return os.fdopen(os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK), "rb")


def read_file(path: Path) -> bytes:
    with open_file(path) as file:
        return file.read(min(os.fstat(file.fileno()).st_size, _LARGEST_FILE))


def _write(path: Path, content: bytes) -> None:
    """Writes a file so that it has its name only when it is whole."""
    temporary = path.with_name(f"{path.name}.new")
    try:
        temporary.write_bytes(content)
        temporary.replace(path)
    except OSError:
        temporary.unlink(missing_ok=True)
        raise
