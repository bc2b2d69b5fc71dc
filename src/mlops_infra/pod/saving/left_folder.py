"""The folder of an ended pod, as the node keeper reaches it: at another path, and without trusting its links."""

from __future__ import annotations

import os
import time
from collections.abc import Collection, Mapping
from contextlib import AbstractContextManager, suppress
from pathlib import Path
from typing import BinaryIO

from mlops_infra.pod.common.environment import CODE, CONTROL
from mlops_infra.pod.node_cache.cache import CACHE
from mlops_infra.pod.node_cache.leftovers import (
    behind_link,
    clear_spool,
    forget_leftovers,
    leftovers_among,
    note_leftovers,
)
from mlops_infra.pod.saving.handover import Remains, read_remains, read_results, write_remains
from mlops_infra.pod.saving.last_snapshot import LastSnapshot
from mlops_infra.pod.saving.results import Results
from mlops_infra.pod.saving.reuse import offered_paths
from mlops_infra.pod.saving.scan import Scanner
from mlops_infra.pod.saving.uploader import Uploader
from mlops_infra.pod.saving.watch import Observation, Watch
from mlops_infra.pod.snapshots.files import open_for_reading
from mlops_infra.pod.snapshots.home import (
    HOME,
    LEFTOVERS,
    PROJECT,
    TMP,
    is_in_tmp,
    is_result_in_home,
    path_in_spool,
    place_of,
)
from mlops_infra.pod.snapshots.ignore import Ignored
from mlops_infra.pod.snapshots.snapshot import FILE, is_below
from mlops_infra.pod.snapshots.spool import Spool, pinned_inside


class LeftFolder:
    """The files in a spool. `cache` is that of its namespace, to which links in outputs/ may lead."""

    def __init__(self, spool: Spool, cache: Path) -> None:
        self._spool = spool
        self._top = spool.folder.readlink()
        self._cache = cache.resolve()
        self._followed: Mapping[str, str] = {}

    def open(self, in_pod: Path) -> BinaryIO:
        """Opens a file by the path that it had in the pod."""
        with self._pinned(in_pod) as path:
            return open_for_reading(path)

    def is_in_use(self) -> bool:
        """Whether the program still runs, which it does for a while after its agent was killed."""
        try:
            with self.open(CONTROL / "output") as pipe:
                return bool(os.read(pipe.fileno(), 2**16)) and not pipe.seekable()
        except BlockingIOError:
            return True
        except OSError:
            return False

    def last_snapshot(self, uploader: Uploader) -> LastSnapshot:
        results, known = read_results(self._spool, uploader, self._top / PROJECT)
        results.copier.open = lambda path: self.open(self._in_pod(path))
        remains = read_remains(self._spool)
        if remains is None:
            remains = self._after_sudden_end(results, known)
            write_remains(self._spool, remains)
        if not (self._spool.folder / LEFTOVERS).exists():
            note_leftovers(self._spool.folder, leftovers_among(remains.seen.scan.left_out), remains.seen.scan.followed)
        self._followed = remains.seen.scan.followed
        results.copier.forget_outdated(remains.seen)
        return LastSnapshot(results, remains)

    def delete_stored_files(self, uploader: Uploader) -> None:
        """Deletes the files that a stored list has. Raises RequestError.

        It goes by the notes on the disk, and not by those in memory: a restarted keeper has to know them as stored.
        """
        if read_remains(self._spool) is None:
            return
        stored = self.last_snapshot(uploader).stored_files()
        if uploader.is_taken_over():
            return
        for path in stored:
            self._delete(path)

    def forget_deleted_files(self, last: LastSnapshot) -> None:
        """Takes the files that `delete_stored_files` has freed out of the notes. The run's next pod has got them."""
        seen = last.remains.seen
        for path in last.results.copier.copied:
            try:
                self.open(self._in_pod(path)).close()
            except FileNotFoundError:
                del seen.changed[path]
            except OSError:
                continue
        write_remains(self._spool, last.remains)

    def clear(self, *, keeps_results: bool) -> None:
        """Deletes the pod's environment, /tmp and hidden files, but not its leftovers."""

        def is_spared(name: str) -> bool:
            is_result = keeps_results and (name == CODE.name or is_result_in_home(name))
            # A container that starts late still needs CONTROL.
            return is_result or name == CONTROL.name

        results: Collection[str] = ()
        if keeps_results:
            remains = read_remains(self._spool)
            results = remains.seen.changed if remains else offered_paths(self._spool.folder)
        clear_spool(self._spool.folder, is_spared, {path_in_spool(path) for path in results if is_in_tmp(path)})

    def delete_scratch_data(self, last: LastSnapshot) -> None:
        """Deletes the scratch data that is in no pack, for the sake of the other results."""
        for path, version in last.remains.seen.changed.items():
            if version.kind == FILE and last.results.scratch.has(path) and path not in last.results.copier.copied:
                self._delete(path)

    def delete_leftovers(self) -> None:
        """Deletes those outside the results' folders now, and lets the others go with those folders."""
        forget_leftovers(self._spool.folder)
        if not self._followed:
            self.clear(keeps_results=True)

    def _delete(self, path: str) -> None:
        file = self._in_pod(path)
        # What a link leads to may be another path's file too, or belong to the cache.
        if not is_below(path, self._followed):
            with suppress(OSError), self._pinned(file.parent) as folder:
                (folder / file.name).unlink()

    def delete_log(self) -> None:
        with suppress(OSError), self._pinned(CONTROL) as folder:
            (folder / "log").unlink()

    def _after_sudden_end(self, results: Results, known: Observation) -> Remains:
        project = results.project
        scanner = Scanner(self._top / PROJECT, project.outputs, Ignored(project.ignored), confined_to=self._top)
        # Only an agent that saves the home folder has noted the secrets that keep files of it out.
        scanner.has_home = HOME in project.code
        if TMP in project.code:
            scanner.tmp = project.tmp
        whole = {path: copy.version for path, copy in results.copier.copied.items()}
        seen = Watch(scanner, project.code).observe_remains(whole, known)
        # Only the pod could follow these links, so they keep the files that were saved for them.
        return Remains(seen, results.rules(seen).roots(seen.unfinished) | known.scan.followed.keys(), time.time())

    def _in_pod(self, path: str) -> Path:
        return Path(behind_link(path, self._followed) or place_of(path, CODE))

    def _pinned(self, in_pod: Path) -> AbstractContextManager[Path]:
        if in_pod.is_relative_to(CACHE):
            return pinned_inside(self._cache / in_pod.relative_to(CACHE), self._cache)
        return pinned_inside(self._top / in_pod.relative_to("/"), self._top)
