"""Finds the spools of one namespace whose pods have ended, has them saved, and deletes them."""

from __future__ import annotations

import os
import time
from collections.abc import Callable
from concurrent.futures import Executor, Future
from contextlib import closing, suppress
from dataclasses import dataclass, replace
from pathlib import Path

from mlops_infra.pod.common.api import Api
from mlops_infra.pod.common.notes import pods_to_delete, remove_note
from mlops_infra.pod.common.tracking import Tracking
from mlops_infra.pod.common.web import RequestError
from mlops_infra.pod.contract.notes import read_notes, write_note
from mlops_infra.pod.node_cache.guarded_walk import erase
from mlops_infra.pod.node_cache.pruning import Disk
from mlops_infra.pod.saving.left_folder import LeftFolder
from mlops_infra.pod.saving.rescue import Rescue
from mlops_infra.pod.saving.reuse import OFFERS, withdraw_offers
from mlops_infra.pod.snapshots.home import LEFTOVERS
from mlops_infra.pod.snapshots.spool import ORIGIN, SAVED, STOP, UNSAVED, Spool, pinned

_RETRIED_EVERY = 10
_REUSABLE_SECONDS = 86400
"""How long a saved folder stays for its run's next pod."""
_STRAY_SECONDS = 7 * 86400
"""How long a folder stays in which no program has started."""


@dataclass
class _Task:
    rescue: Rescue
    attempt: Future[bool] | None = None
    due: float = 0


class LeftSpools:
    """The spools in a namespace's folder `runs` and in its `cache`.

    `connect` returns a client of MLflow that shows a spool's proof, and `pool` runs the uploads.
    """

    def __init__(
        self,
        runs: Path,
        cache: Path,
        *,
        connect: Callable[[str], Tracking],
        api: Api,
        node: str,
        pool: Executor,
        say: Callable[[str], None],
    ) -> None:
        self._runs = runs
        self._cache = cache
        self._connect = connect
        self._api = api
        self._node = node
        self._pool = pool
        self._say = say
        self._tasks: dict[str, _Task] = {}
        self._cleared: set[str] = set()
        self._unwanted: set[str] = set()
        """The pods whose runs' files were removed, so that their leftovers go too."""
        self._tidied = float("-inf")

    def save(self) -> None:
        """Starts the uploads that are due, and renews the notes. It waits for no upload."""
        self._visit(self._adopt)
        for name, task in list(self._tasks.items()):
            if task.attempt is None and time.monotonic() >= task.due:
                task.attempt = self._pool.submit(task.rescue.attempt)
            task.rescue.show_life()
            if task.attempt and task.attempt.done():
                attempt = task.attempt
                task.attempt = None
                task.due = time.monotonic() + _RETRIED_EVERY
                with suppress(RequestError):
                    if attempt.result():
                        self._tasks.pop(name).rescue.spool.close()
        if time.monotonic() >= self._tidied + _RETRIED_EVERY:
            self._tidied = time.monotonic()
            self._tidy_notes()

    def clear(self) -> None:
        """Deletes what is saved. That can take long, so it has a thread of its own."""
        self._visit(self._clear)

    def _visit(self, visit: Callable[[Path], None]) -> None:
        for root in (self._runs, self._cache / UNSAVED):
            with suppress(FileNotFoundError, NotADirectoryError), pinned(root) as folder:
                for place in sorted(folder.iterdir()):
                    # Its pod still runs, or is just making it, or it is no spool.
                    with suppress(OSError, ValueError, LookupError, TypeError):
                        if place.name not in self._tasks:
                            visit(place)

    def _adopt(self, place: Path) -> None:
        if place.name.startswith(".") or (place / SAVED).exists():
            return
        spool = Spool(place)
        if (spool.folder / SAVED).exists():
            spool.close()
            return
        tracking = self._connect(spool.proof)
        self._tasks[place.name] = _Task(Rescue(spool, self._cache, tracking, self._api, self._say))

    def _clear(self, place: Path) -> None:
        age = time.time() - place.lstat().st_mtime
        if not (place / SAVED).exists():
            if age > _STRAY_SECONDS and not _may_have_results(place):
                erase(int(place.parent.name), place.name, [])
            return
        is_old = age >= _REUSABLE_SECONDS
        is_expired = place.name in self._unwanted or (is_old and not (place / LEFTOVERS).exists())
        ends_offers = (is_old or Disk.of(place.parent).needs_pruning) and any(place.glob(OFFERS))
        if place.name in self._cleared and not (is_expired or ends_offers):
            return
        with closing(Spool(place)) as spool:
            if is_expired or not os.path.lexists(spool.folder / "work"):
                erase(int(place.parent.name), place.name, [])
                self._cleared.discard(place.name)
                return
            if ends_offers or (spool.folder / STOP).exists():
                withdraw_offers(spool.folder)
            folder = LeftFolder(spool, self._cache)
            folder.clear(keeps_results=any(spool.folder.glob(OFFERS)))
            folder.delete_log()
            spool.keep_only(())
            self._cleared.add(place.name)

    def _tidy_notes(self) -> None:
        notes = read_notes(self._api)
        self._unwanted = pods_to_delete(self._api, self._node)
        for pod in self._unwanted - {note.origin.pod for note in notes}:
            if not os.path.lexists(self._runs / pod):
                remove_note(self._api, pod)
        for note in notes:
            pod = note.origin.pod
            if note.origin.node != self._node or note.is_lost:
                continue
            places = [root / pod for root in (self._runs, self._cache / UNSAVED) if (root / pod).exists()]
            is_saved = any((place / SAVED).exists() for place in places)
            # Its note may have been removed or changed since the first read.
            if (is_saved or not places) and note in read_notes(self._api):
                if is_saved:
                    remove_note(self._api, pod)
                else:
                    write_note(self._api, replace(note, why="they were deleted there", time=time.time(), is_lost=True))


def _may_have_results(place: Path) -> bool:
    """Whether an agent has made a spool there. One that cannot be opened may still have the only copy of a result."""
    return not place.name.startswith(".") and any(os.path.lexists(place / name) for name in (ORIGIN, "packs"))
