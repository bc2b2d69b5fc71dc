"""The folder `outputs` among a run's artifacts, as its last snapshots have it. It needs nothing of MLflow."""

import marshal
import os
import re
import signal
import subprocess
import sys
import threading
from collections import OrderedDict
from collections.abc import Iterator
from itertools import islice
from pathlib import Path
from typing import NamedTuple

from mlops_infra.addons.ml.programs.server import outputs_tree
from mlops_infra.addons.ml.programs.server.bucket import Bucket, Object
from mlops_infra.addons.ml.programs.server.outputs_tree import File, Folder
from mlops_infra.addons.ml.programs.server.shared_packs import real_path
from mlops_infra.pod.snapshots.generations import current_parts, list_name
from mlops_infra.pod.snapshots.snapshot import SNAPSHOTS

OUTPUTS = "outputs"
_PATH = re.compile(r"((?:workspaces/[^/]+/)?[0-9]+/[0-9a-f]{32}/artifacts)(?:/(outputs(?:/.*)?)?)?")
_MOST_OBJECTS, _LARGEST_LISTS = 10_000, 2**25
_LARGEST_TREE, _CACHE_SIZE, _LEAST_WEIGHT = 2**24, 2**24 + 2**23, 2**14
"""In bytes of `marshal`, about 50 for a file. In memory a tree takes five times as much."""
_WAIT_SECONDS = 15
_PROGRAMS = Path(__file__).parents[5]
"""The archive that has the package `mlops_infra`."""
_RANGE = re.compile(r"bytes=([0-9]{0,19})-([0-9]{0,19})")


class UnreadableError(Exception):
    """The lists of a run are damaged or too large."""


class BusyError(Exception):
    """Other lists are being read."""


class Place(NamedTuple):
    """A run's artifacts, and the names below them: none, or `outputs` and more."""

    artifacts: str
    names: tuple[str, ...]


class Content(NamedTuple):
    """A file of the view."""

    place: Place
    ranges: File

    @property
    def size(self) -> int:
        return size_of(self.ranges)


class _Known(NamedTuple):
    lists: int
    """The hash of their paths and ETags."""
    tree: Folder
    problem: str = ""
    weight: int = _LEAST_WEIGHT


def place_of(path: str | None) -> Place | None:
    """Returns the place of a path, or None if it has nothing to do with the view."""
    if not (found := _PATH.fullmatch((path or "").rstrip("/"))):
        return None
    return Place(found[1], tuple(found[2].split("/")) if found[2] else ())


def size_of(file: File) -> int:
    return sum(size for _, _, size in file)


def asked_range(header: str, size: int) -> range | None:
    """Returns the bytes that a header `Range` asks for, or None for all. It is empty if the file has none of them."""
    if not (found := _RANGE.fullmatch(header)) or not any(found.groups()):
        return None
    first, last = found.groups()
    if not first:
        return range(max(size - int(last), 0), size)
    if not last:
        return range(int(first), size)
    if int(last) < int(first):
        return None
    return range(int(first), min(int(last) + 1, size))


class View:
    """The outputs of all runs. Each question lists the run's snapshots anew, and their trees are kept by ETag."""

    def __init__(self, bucket: Bucket) -> None:
        self.bucket = bucket
        self._known: OrderedDict[str, _Known] = OrderedDict()
        self._lock = threading.Lock()
        # A run always takes the same one, so its lists are read once, and only two programs run at a time.
        self._readers = (threading.Lock(), threading.Lock())

    def find(self, place: Place) -> Folder | File | None:
        """Returns what the view has at a place in `outputs`. Raises UnreadableError and BusyError."""
        node: Folder | File | None = self._tree(place.artifacts)
        for name in place.names[1:]:
            node = node.get(name) if isinstance(node, dict) else None
        return node

    def additions(self, place: Place, real: dict[str, int | None]) -> dict[str, int | None]:
        """Returns what a listing gets beside its real entries. Both have sizes by name, and None for a folder."""
        if not place.names:
            if SNAPSHOTS in real and OUTPUTS not in real and self._has_something(place):
                return {OUTPUTS: None}
            return {}
        path = "/".join((place.artifacts, *place.names))
        try:
            folder = self.find(place)
        except UnreadableError:
            # Clients list a file before they download it.
            if self.bucket.has(path):
                return {}
            raise
        if not isinstance(folder, dict) or not folder or self.bucket.has(path):
            return {}
        return {
            name: None if isinstance(node, dict) else size_of(node) for name, node in folder.items() if name not in real
        }

    def chunks(self, content: Content, wanted: range) -> Iterator[bytes]:
        """Yields these bytes of a file, or raises."""
        position = 0
        for pack, start, size in content.ranges:
            first, end = max(wanted.start - position, 0), min(wanted.stop - position, size)
            if first < end:
                path = real_path(self.bucket, f"{content.place.artifacts}/{SNAPSHOTS}/{pack}")
                yield from self.bucket.stream(path, start + first, end - first)
            position += size

    def _has_something(self, place: Place) -> bool:
        try:
            return bool(self._tree(place.artifacts))
        except (UnreadableError, BusyError):
            # The other artifacts stay open, and the folder itself says what is wrong.
            return True

    def _tree(self, artifacts: str) -> Folder:
        objects = islice(self.bucket.files(f"{artifacts}/{SNAPSHOTS}"), _MOST_OBJECTS + 1)
        stored = {item.path.rpartition("/")[2]: item for item in objects}
        if not (ranks := current_parts(stored)):
            return {}
        if len(stored) > _MOST_OBJECTS:
            raise UnreadableError("there are too many lists")
        try:
            lists = {rank: stored[list_name(rank, generation)] for rank, generation in ranks.items()}
        except KeyError:
            raise UnreadableError("the name of a list has a leading zero") from None
        version = hash(tuple((item.path, item.etag) for item in lists.values()))
        known = self._cached(artifacts, version) or self._read_once(artifacts, version, lists)
        if known.problem:
            raise UnreadableError(known.problem)
        return known.tree

    def _cached(self, artifacts: str, version: int) -> _Known | None:
        with self._lock:
            if (known := self._known.get(artifacts)) is None or known.lists != version:
                return None
            self._known.move_to_end(artifacts)
            return known

    def _read_once(self, artifacts: str, version: int, lists: dict[int, Object]) -> _Known:
        reader = self._readers[hash(artifacts) % len(self._readers)]
        if not reader.acquire(timeout=_WAIT_SECONDS):
            raise BusyError
        try:
            known = self._cached(artifacts, version) or self._read(version, lists)
            with self._lock:
                self._known[artifacts] = known
                self._known.move_to_end(artifacts)
                while sum(kept.weight for kept in self._known.values()) > _CACHE_SIZE:
                    self._known.popitem(last=False)
            return known
        finally:
            reader.release()

    def _read(self, version: int, lists: dict[int, Object]) -> _Known:
        too_large = _Known(version, {}, "they have too many files")
        contents, room = {}, _LARGEST_LISTS
        for rank, item in lists.items():
            contents[rank] = self.bucket.read(item.path, room + 1)
            if (room := room - len(contents[rank])) < 0:
                return too_large
        program = [sys.executable, "-S", "-m", outputs_tree.__name__]
        variables = os.environ | {"PYTHONPATH": str(_PROGRAMS)}
        done = subprocess.run(
            program, input=marshal.dumps(contents), stdout=subprocess.PIPE, cwd="/", env=variables, check=False
        )
        if done.returncode == outputs_tree.DAMAGED:
            return _Known(version, {}, done.stdout.decode())
        if done.returncode == -signal.SIGXCPU or len(done.stdout) > _LARGEST_TREE:
            return too_large
        done.check_returncode()
        tree = marshal.loads(done.stdout)  # noqa: S302 - from that program
        return _Known(version, tree, weight=max(len(done.stdout), _LEAST_WEIGHT))
