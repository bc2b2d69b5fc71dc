"""Data sets in the node's cache.

Each version of an object is one file. A pod sees hard links to these, so a later run cannot change what it reads.
"""

from __future__ import annotations

import hashlib
import json
import os
import posixpath
import time
from collections.abc import Callable, Iterable, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager
from dataclasses import dataclass
from pathlib import Path
from threading import Event

from mlops_infra.common.sizes import size_text
from mlops_infra.pod.common.job import StoppedError
from mlops_infra.pod.common.run_error import RunError
from mlops_infra.pod.common.s3 import Entry
from mlops_infra.pod.common.web import RequestError
from mlops_infra.pod.contract.folders import is_in_s3
from mlops_infra.pod.contract.names import RUNS_FOLDER
from mlops_infra.pod.node_cache import cache
from mlops_infra.pod.node_cache.cache_contents import Contents
from mlops_infra.pod.node_cache.leftover_pruning import free_room, size_of_leftovers
from mlops_infra.pod.node_cache.pruning import Disk, keep_within
from mlops_infra.pod.node_cache.source import Source
from mlops_infra.pod.node_cache.weight_copies import is_copy
from mlops_infra.pod.snapshots.packs import remove

_CONNECTIONS, _ATTEMPTS = 8, 3
_LISTING = "listing.json"
"""The file with the objects that a data set had when it was last fetched completely."""
_REMEDY = "Choose a part of it, read it from S3 in your program, or ask your administrator for "


@dataclass(frozen=True)
class DataSets:
    """The data sets in a node's cache, which may have `limit` bytes."""

    limit: int
    say: Callable[[str], None]
    stopping: Event
    root: Path = cache.CACHE
    is_for_replica: bool = False
    """Whether the cached objects will do while the store is away. A run waits for the present ones."""

    def provide_all(self, urls: Iterable[str], view: Path) -> None:
        """Fills a numbered folder in a pod's view for each address in S3, with the login of this process."""
        for number, url in enumerate(urls):
            if not is_in_s3(url):
                continue
            # The folder itself is mounted in the program's container. An earlier attempt may have filled it.
            for path in (view / str(number)).glob("*"):
                remove(path)
            impatient = Source(url, os.environ, retry_seconds=5)
            if self.is_for_replica and self._provide_cached(impatient, view / str(number)):
                continue
            self.provide(Source(url, os.environ, retry_seconds=60), view / str(number))

    def provide(self, source: Source, view: Path) -> None:
        """Fills `view` with the objects as they are now."""
        with self._entry(source) as folder:
            (files := folder / "files").mkdir(parents=True, exist_ok=True)
            for _ in range(_ATTEMPTS):
                listed = dict(source.files())
                folders = _folders(source, listed)
                versions = _versions(listed)
                if self._update(source, files, {version: listed[path] for path, version in versions.items()}):
                    break
            else:
                raise RunError(f"{source.url} keeps changing while it is fetched.", "Wait until its upload has ended.")
            _link(files, folders, versions, view)
            # A run may have listed a copy of weights while that was being made.
            if self.is_for_replica or not is_copy(source.url):
                (folder / _LISTING).write_text(json.dumps(listed), "ascii")

    def _provide_cached(self, source: Source, view: Path) -> bool:
        """Fills `view` from the cache alone, if the objects never change or the store is away. Else returns False."""
        with self._entry(source) as folder:
            folder.mkdir(parents=True, exist_ok=True)
            if (listed := _complete_listing(folder)) is None:
                return False
            if not is_copy(source.url):
                try:
                    next(source.files(page=1))
                except RequestError as error:
                    self.say(
                        f"using {source.url} as this node has cached it, because the store is unavailable: {error}"
                    )
                else:
                    return False
            _link(folder / "files", _folders(source, listed), _versions(listed), view)
            return True

    def _entry(self, source: Source) -> AbstractContextManager[Path]:
        return cache.entry("data", f"{source.bucket.url} {source.url}", self.root, self.say)

    def _update(self, source: Source, files: Path, wanted: Mapping[str, Entry]) -> bool:
        """Returns False if an object has changed since it was listed."""
        missing = dict(wanted)
        for file in list(os.scandir(files)):
            # After a power cut or a broken download a file is too short.
            if file.name in wanted and file.stat().st_size == wanted[file.name].size:
                del missing[file.name]
            else:
                Path(file).unlink()
        if not missing:
            return True
        size = sum(entry.size for entry in missing.values())
        self.make_room(source.url, size, sum(entry.size for entry in wanted.values()))
        self.say(f"fetching {len(missing)} of the {len(wanted)} files of {source.url} ({size_text(size)})")

        def fetch(version: str) -> bool:
            if self.stopping.is_set():
                raise StoppedError
            try:
                with os.fdopen(os.open(files / version, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o444), "wb") as file:
                    source.bucket.read(missing[version], file)
            except RequestError as error:
                (files / version).unlink()
                if error.status not in (404, 412):
                    raise
                return False
            return True

        fetched, said = 0, time.monotonic()
        with ThreadPoolExecutor(_CONNECTIONS) as pool:
            for is_fetched in pool.map(fetch, missing):
                fetched += is_fetched
                if time.monotonic() - said > 30:
                    self.say(f"{fetched} of {len(missing)} files are fetched")
                    said = time.monotonic()
        return fetched == len(missing)

    def make_room(self, title: str, size: int, whole: int) -> None:
        """Prunes the cache for `size` more bytes of a data set that has `whole`. Raises RunError."""

        def room() -> int:
            return Disk.of(self.root).room

        if whole > self.limit:
            brief = f"{title} has {size_text(whole)}, and a node caches at most {size_text(self.limit)}."
            raise RunError(brief, f"{_REMEDY}a larger `workbench.cache_size`.")
        # Measuring the cache takes time, so with enough room that is left to the node keeper.
        if size > room():
            contents = Contents.measured(self.root)
            runs = Path(RUNS_FOLDER)
            of_leftovers = size_of_leftovers(runs)
            if (rest := min(self.limit, contents.size + room()) - size) >= 0:
                keep_within(rest, contents)
            elif contents.size + room() + of_leftovers >= size:
                keep_within(0, contents)
            if 0 < size - room() <= of_leftovers:
                free_room([runs], size - room())
        if size > max(room(), 0):
            left = size_text(max(room(), 0))
            brief = f"{title} needs {size_text(size)} more, and this node has room for {left}."
            raise RunError(brief, f"{_REMEDY}disk space.")


def _complete_listing(folder: Path) -> dict[str, Entry] | None:
    """Returns the last listing of a data set, if the cache still has all of its files."""
    try:
        listed = {path: Entry(*entry) for path, entry in json.loads((folder / _LISTING).read_bytes()).items()}
        sizes = {path: (folder / "files" / version).stat().st_size for path, version in _versions(listed).items()}
    except (OSError, ValueError):
        return None
    return listed if all(listed[path].size == size for path, size in sizes.items()) else None


def _link(files: Path, folders: Iterable[str], versions: Mapping[str, str], view: Path) -> None:
    for name in folders:
        (view / name).mkdir(parents=True, exist_ok=True)
    for path, version in versions.items():
        os.link(f"{files}/{version}", f"{view}/{path}")


def _versions(listed: Mapping[str, Entry]) -> dict[str, str]:
    """Returns the name of each file in the cache, by its path in the data set."""
    return {path: _version(entry) for path, entry in listed.items() if posixpath.basename(path)}


def _version(entry: Entry) -> str:
    return hashlib.sha256(f"{entry.etag} {entry.key}".encode()).hexdigest()[:32]


def _folders(source: Source, listed: Mapping[str, Entry]) -> set[str]:
    """Returns all folders of these paths. Raises RunError for a key that a file system cannot have."""
    folders = {""}
    for path in listed:
        *parents, name = parts = path.split("/")
        is_long = len(path) > 63 and max(len(part.encode()) for part in parts) > 255
        if (
            "" in parents
            or "." in parts
            or ".." in parts
            or "\0" in path
            or is_long
            or (not name and listed[path].size)
        ):
            raise RunError(f"The object {path!r} in {source.url} cannot be a file.", "Rename it with `aws s3 mv`.")
        while (parent := "/".join(parents)) not in folders:
            folders.add(parent)
            parents.pop()
    for path in folders & listed.keys() - {""}:
        raise RunError(f"{path!r} in {source.url} is both an object and a folder.", "Rename it with `aws s3 mv`.")
    return folders
