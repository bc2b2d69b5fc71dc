"""Saves what one pod has left on its node. The node keeper does this, with a login of the platform.

It deletes a result only when a stored list has its content, or after `mlops rm --unsaved`. Scratch data
also goes if the other results wait for the room that it takes.
"""

from __future__ import annotations

import json
import re
import time
import traceback
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from threading import Lock

from mlops_infra.pod.common.api import Api
from mlops_infra.pod.common.environment import CONTROL
from mlops_infra.pod.common.log import save_file
from mlops_infra.pod.common.notes import end_run, is_discarded, obstacle, remove_note
from mlops_infra.pod.common.tracking import Tracking
from mlops_infra.pod.common.web import RequestError
from mlops_infra.pod.contract.notes import DISCARDED, DISK_IS_FULL, OTHERS_FILL_DISK, Note, Origin, write_note
from mlops_infra.pod.node_cache.leftovers import forget_leftovers
from mlops_infra.pod.node_cache.pruning import Disk
from mlops_infra.pod.saving.copying import GONE, uses
from mlops_infra.pod.saving.handover import forget_folder, has_folder_to_save, read_lost
from mlops_infra.pod.saving.last_snapshot import LastSnapshot, TakenOverError
from mlops_infra.pod.saving.left_folder import LeftFolder
from mlops_infra.pod.saving.reuse import withdraw_offers
from mlops_infra.pod.saving.uploader import MissingPacksError, Uploader
from mlops_infra.pod.snapshots.generations import late_name
from mlops_infra.pod.snapshots.home import with_tilde
from mlops_infra.pod.snapshots.snapshot import SNAPSHOTS, FormatError, Snapshot
from mlops_infra.pod.snapshots.spool import SAVED, Spool, open_file, read_file, write_file

_SIGN_OF_LIFE = 10
_ARTIFACTS = re.compile(r"(workspaces/[\w-]+/)?\d+/(?P<run>[0-9a-f]{32})/artifacts")


class Rescue:
    """The spool of an ended pod. `cache` is that of its namespace."""

    def __init__(self, spool: Spool, cache: Path, tracking: Tracking, api: Api, say: Callable[[str], None]) -> None:
        self.spool = spool
        self._origin = spool.origin
        self._folder = LeftFolder(spool, cache)
        self._tracking = tracking
        self._api = api
        self._say = say
        self._uploader = self._new_uploader()
        self._last: LastSnapshot | None = None
        self._note: Note | None = Note(spool.origin, "", 0, has_ended=True)
        self._lock = Lock()
        self._is_late = False
        """Whether a later pod has taken over, so that these files are no longer the run's last ones."""
        self._is_discarded = False
        self._lost: dict[str, str] = {}
        """By path, why a file is missing in the stored last snapshot."""

    def show_life(self) -> None:
        """Renews the note from time to time. A run's next pod waits only while that happens."""
        with self._lock, suppress(RequestError):
            if self._note and abs(time.time() - self._note.time) > _SIGN_OF_LIFE:
                self._note = replace(self._note, time=time.time())
                write_note(self._api, self._note)

    def attempt(self) -> bool:
        """Tries once to save everything. Returns whether the spool is dealt with. Raises RequestError."""
        if self._folder.is_in_use():
            return False
        if self._note:
            gives_up = False
            # If the request cannot be read, the files are kept until it can.
            with suppress(RequestError):
                gives_up = is_discarded(self._api, self._origin.pod)
            if why := self._try_to_save(gives_up=gives_up):
                if not gives_up:
                    self._set_obstacle(why)
                    self._free_room(why)
                    return False
                self._discard()
            self._conclude()
        if self._is_discarded:
            # The files are gone, but MLflow may still lack the run's status.
            with suppress(OSError, ValueError, TypeError):
                self._end_run()
            write_file(self.spool.folder / SAVED, b"")
        return True

    def _new_uploader(self) -> Uploader:
        uploader = Uploader(self._tracking, self.spool)
        uploader.before_each = self._note_progress
        return uploader

    def _try_to_save(self, *, gives_up: bool) -> str:
        """Returns the obstacle, if there is one."""
        try:
            _check_origin(self._origin)
            self._save_files(gives_up=gives_up)
            if not has_folder_to_save(self.spool):
                self._lost = read_lost(self.spool)
            self._save_log()
            self._end_run()
        except RequestError as error:
            return obstacle(error)
        except Exception as error:  # The files stay, because an administrator can still copy them.
            why = f"the node keeper cannot read them ({type(error).__name__})"
            if self._note and self._note.why != why:
                self._say(f"{self._origin.pod} cannot be saved:\n{traceback.format_exc()}")
            return why
        for path, why in self._lost.items():
            if why not in (GONE, DISCARDED):
                return f"{with_tilde(path)[:200]!r} is unreadable ({why})"
        return ""

    def _save_files(self, *, gives_up: bool) -> None:
        if has_folder_to_save(self.spool):
            if self._last is None:
                # Before any request, because this frees a full disk also while the store is away.
                self._last = self._folder.last_snapshot(self._uploader)
                if not self._last.remains.seen.scan.followed:
                    self._folder.clear(keeps_results=True)
        elif not self.spool.list_file.exists():
            return
        try:
            self._store(gives_up=gives_up)
        except TakenOverError:
            self._store_as_late(gives_up=gives_up)

    def _store(self, *, gives_up: bool) -> None:
        """Raises TakenOverError."""
        if self._uploader.is_taken_over():
            raise TakenOverError
        if has_folder_to_save(self.spool) and self._last:
            self._lost = self._last.store(gives_up=gives_up)
        else:
            self._store_list()

    def _store_as_late(self, *, gives_up: bool) -> None:
        """Stores the files in a folder of their own, which no pod of the run restores from or tidies."""
        origin = self._origin
        has_nothing_new = self._last is not None and self._last.is_with_later_pod()
        self._is_late = True
        self.spool.end_file.unlink(missing_ok=True)  # The run's result is that of the later pod.
        if has_nothing_new:
            forget_folder(self.spool, {})
            return
        name = late_name(origin.rank, origin.generation)
        # Once the late snapshot exists, a file may have been freed because it is in there.
        if self._last and name not in self._uploader.history.names:
            self._folder.forget_deleted_files(self._last)
        # Only in memory: after a restart the keeper finds again that the pod was superseded.
        self.spool.origin = replace(origin, artifacts=f"{origin.artifacts}/{SNAPSHOTS}/{name}", nodes=1)
        self._uploader = self._new_uploader()
        if self._last:
            self._last = self._folder.last_snapshot(self._uploader)
        self._store(gives_up=gives_up)

    def _store_list(self) -> None:
        """Stores the snapshot of a pod that has left only packs. A damaged pack costs only its own files."""
        snapshot = Snapshot.from_bytes(read_file(self.spool.list_file))
        lost: dict[str, str] = {}
        while True:
            try:
                self._uploader.commit(self._origin.generation, snapshot)
                break
            except MissingPacksError as error:
                missing = error.args[0]
                lost |= {path: GONE for path, entry in snapshot.entries.items() if uses(entry, missing)}
                entries = {path: entry for path, entry in snapshot.entries.items() if path not in lost}
                packs = {pack: size for pack, size in snapshot.packs.items() if pack not in missing}
                snapshot = replace(snapshot, entries=entries, packs=packs, lost=snapshot.lost | lost)
        if self._uploader.is_taken_over():
            raise TakenOverError
        forget_folder(self.spool, lost)
        self.spool.list_file.unlink()

    def _save_log(self) -> None:
        """Stores the log if the pod has failed to, or was killed."""
        with suppress(OSError):
            has_copy = self.spool.log_file.exists()
            with open_file(self.spool.log_file) if has_copy else self._folder.open(CONTROL / "log") as log:
                save_file(log, self._tracking, self._origin.logs)
            self.spool.log_file.unlink(missing_ok=True)
            self._folder.delete_log()

    def _end_run(self) -> None:
        if self.spool.end_file.exists():
            _check_origin(self._origin)
            status, exit_code = json.loads(read_file(self.spool.end_file))
            if self._lost and status == "FINISHED":
                status = "FAILED"
                exit_code = 1
            end_run(self._tracking, self._origin.run, status, exit_code)
            withdraw_offers(self.spool.folder)
            self.spool.end_file.unlink()

    def _free_room(self, why: str) -> None:
        """Deletes the stored files on a short disk, while others still wait. That may be the room which they lack."""
        if not (self._last and Disk.of(self.spool.folder).needs_pruning):
            return
        with suppress(RequestError, OSError, ValueError):
            self._folder.delete_stored_files(self._uploader)
        # A store on this disk may be full, or evicted, because of the very files that it would never take.
        lacks_disk = why in (DISK_IS_FULL, OTHERS_FILL_DISK)
        with suppress(OSError, ValueError):
            if lacks_disk or self._is_below_reserve():
                self._folder.delete_leftovers()
            # Scratch data may be the run's model, so a mere outage of the store is no reason to delete it.
            if lacks_disk and self._is_below_reserve():
                self._folder.delete_scratch_data(self._last)

    def _is_below_reserve(self) -> bool:
        return Disk.of(self.spool.folder).is_below_reserve

    def _discard(self) -> None:
        """Deletes the files first, because a full disk takes no note of that."""
        has_files = has_folder_to_save(self.spool) or self.spool.list_file.exists() or bool(self._lost)
        forget_leftovers(self.spool.folder)
        self._folder.clear(keeps_results=False)
        self.spool.list_file.unlink(missing_ok=True)
        self.spool.keep_only(())
        self._is_discarded = True
        if has_files:
            self._lost = {".": DISCARDED}
            with suppress(OSError):
                forget_folder(self.spool, self._lost)

    def _note_progress(self) -> None:
        if self._uploader.has_sent_packs:
            self._set_obstacle("")

    def _set_obstacle(self, why: str) -> None:
        is_aside = self._is_late or bool(self._lost)
        with self._lock:
            if self._note and (self._note.why, self._note.is_aside) != (why, is_aside):
                self._note = replace(self._note, why=why, is_aside=is_aside, time=0)
        self.show_life()

    def _conclude(self) -> None:
        pod = self._origin.pod
        loss = next(iter(self._lost.values()), "")
        if loss == GONE:
            loss = "some of them are no longer whole there"
        if loss or self._is_late:
            withdraw_offers(self.spool.folder)
        with self._lock:
            assert self._note
            fails_run = bool(loss) and not self._is_late
            if fails_run:
                write_note(self._api, replace(self._note, why=loss, time=time.time(), is_lost=True))
            # Before the note goes, for which the run's next pod waits.
            if not self._is_discarded:
                write_file(self.spool.folder / SAVED, b"")
            if not fails_run:
                remove_note(self._api, pod)
            self._note = None
        if loss:
            self._say(f"files of {pod} are lost, because {loss}")
        elif self._is_late:
            self._say(f"{pod} is saved apart, because a later pod has taken over")
        else:
            self._say(f"{pod} is saved")


def _check_origin(origin: Origin) -> None:
    """Raises FormatError. Any operator can write a spool, so the keeper writes only where a run's files go."""
    place = _ARTIFACTS.fullmatch(origin.artifacts)
    is_log = re.fullmatch(rf"{re.escape(origin.artifacts)}/logs/\w[\w-]*", origin.logs)
    has_numbers = {type(origin.rank), type(origin.generation), type(origin.nodes)} == {int}
    if not (place and place["run"] == origin.run and is_log and has_numbers):
        raise FormatError("the spool names no run")
