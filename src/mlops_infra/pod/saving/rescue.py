"""Saves what one pod has left on its node. The node keeper does this, with a login of the platform."""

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
from mlops_infra.pod.common.notes import (
    KEPT_SECONDS,
    LACKS_ROOM,
    Note,
    end_run,
    is_discarded,
    obstacle,
    remove_note,
    write_note,
)
from mlops_infra.pod.common.text import size_text, some_of
from mlops_infra.pod.common.tracking import Tracking
from mlops_infra.pod.common.web import RequestError
from mlops_infra.pod.node_cache.pruning import Disk
from mlops_infra.pod.saving.handover import forget_folder, has_folder_to_save, read_lost, write_remains
from mlops_infra.pod.saving.last_snapshot import LastSnapshot
from mlops_infra.pod.saving.left_folder import LeftFolder
from mlops_infra.pod.saving.reuse import offer, withdraw_offers
from mlops_infra.pod.saving.uploader import MissingPacksError, Uploader
from mlops_infra.pod.snapshots.snapshot import FormatError, Snapshot
from mlops_infra.pod.snapshots.spool import ENDING, SAVED, STOP, Spool, open_file, read_file, write_file

_SIGN_OF_LIFE = 10
_PATIENCE = 120
"""The seconds that a disk may be nearly full before waiting files are deleted. The run that fills it goes first."""
_ARTIFACTS = re.compile(r"(workspaces/[\w-]+/)?\d+/(?P<run>[0-9a-f]{32})/artifacts")
_DISK_IS_FULL = "the node's disk had no room for them"


class Rescue:
    """The spool of an ended pod. `cache` is that of its namespace."""

    def __init__(self, spool: Spool, cache: Path, tracking: Tracking, api: Api, say: Callable[[str], None]) -> None:
        self.spool = spool
        self._folder = LeftFolder(spool, cache)
        self._tracking = tracking
        self._api = api
        self._say = say
        self._uploader = Uploader(tracking, spool)
        self._last: LastSnapshot | None = None
        files = [spool.list_file, spool.log_file, spool.end_file, spool.folder / ENDING]
        since = max((file.lstat().st_mtime for file in files if file.exists()), default=time.time())
        self._note: Note | None = Note(spool.origin, "", 0, since + KEPT_SECONDS)
        self._lock = Lock()
        self._loss = ""
        self._outcome = "is saved"
        self._had_room = time.monotonic()
        self._uploader.before_each = self._note_progress

    def show_life(self) -> None:
        """Renews the note from time to time. A run's next pod waits only while that happens."""
        with self._lock, suppress(RequestError):
            if self._note and time.time() > self._note.time + _SIGN_OF_LIFE:
                self._note = replace(self._note, time=time.time())
                write_note(self._api, self._note)

    def attempt(self) -> bool:
        """Tries once to save everything. Returns whether the spool is dealt with. Raises RequestError of the API."""
        if self._folder.is_in_use():
            return False
        if self._note:
            gives_up = time.time() > self._note.until
            # If the request cannot be read, the files are kept until it can.
            with suppress(RequestError):
                gives_up = gives_up or is_discarded(self._api, self.spool.origin.pod)
            if why := self._try_to_save(gives_up=gives_up):
                if not gives_up:
                    if self._last and has_folder_to_save(self.spool):
                        self._keep_reserve(self._last, can_upload=False)
                    self._set_obstacle(why)
                    return False
                self._loss = why
            self._conclude()
        return True

    def _try_to_save(self, *, gives_up: bool) -> str:
        """Returns the obstacle, if there is one."""
        try:
            self._save_files(gives_up=gives_up)
            for path, why in read_lost(self.spool).items():
                self._loss = self._loss or (
                    why if why in (*LACKS_ROOM, _DISK_IS_FULL) else f"{path[:200]!r} was unreadable ({why})"
                )
            self._save_log()
            self._end_run()
        except RequestError as error:
            return obstacle(error)
        except MissingPacksError:
            self._loss = "a part of them is damaged or missing"
        except Exception as error:  # The files stay, because an administrator can still copy them.
            why = f"the node keeper cannot read them ({type(error).__name__})"
            if self._note and self._note.why != why:
                self._say(f"{self.spool.origin.pod} cannot be saved:\n{traceback.format_exc()}")
            return why
        return ""

    def _save_files(self, *, gives_up: bool) -> None:
        spool = self.spool
        _check_origin(spool)
        if has_folder_to_save(spool):
            if self._last is None:
                self._last = self._folder.last_snapshot(self._uploader)
                if not self._last.remains.seen.scan.followed:
                    self._folder.clear(keeps_project=True)
            self._keep_reserve(self._last, can_upload=True)
        elif not spool.list_file.exists():
            return
        self._uploader.history.list_again()
        if self._uploader.is_superseded():
            self._outcome = "is not saved, because a later pod has taken over; its folder stays for up to a day"
            offer(spool, "own", {})
            forget_folder(spool, {})
        elif self._last:
            self._last.store(gives_up=gives_up)
        else:
            self._uploader.commit(spool.origin.generation, Snapshot.from_bytes(read_file(spool.list_file)))
            spool.list_file.unlink()

    def _save_log(self) -> None:
        """Stores the log if the pod has failed to, or was killed."""
        with suppress(OSError):
            has_copy = self.spool.log_file.exists()
            with open_file(self.spool.log_file) if has_copy else self._folder.open(CONTROL / "log") as log:
                save_file(log, self._tracking, self.spool.origin.logs)
            self.spool.log_file.unlink(missing_ok=True)
            self._folder.delete_log()

    def _end_run(self) -> None:
        if self.spool.end_file.exists():
            status, exit_code = json.loads(read_file(self.spool.end_file))
            if self._loss and status == "FINISHED":
                status = "FAILED"
                exit_code = 1
            end_run(self._tracking, self.spool.origin.run, status, exit_code)

    def _keep_reserve(self, last: LastSnapshot, *, can_upload: bool) -> None:
        """Deletes files if this run has broken the disk's reserve, or if the kubelet would otherwise evict pods."""
        disk = Disk.of(self.spool.folder)
        is_at_fault = (self.spool.folder / STOP).exists()
        missing = -disk.room_for_runs if is_at_fault else -disk.room_before_eviction
        if missing <= 0:
            self._had_room = time.monotonic()
        if missing <= 0 or (not is_at_fault and time.monotonic() < self._had_room + _PATIENCE):
            return
        copied = last.results.copier.copied
        sizes = {path: self._folder.size_on_disk(path) for path, one in last.remains.seen.changed.items() if one.size}
        for path in sorted(sizes.keys() & copied.keys(), key=lambda path: -sizes[path]):
            if missing > 0:
                self._folder.delete(path)
                missing -= sizes[path]
        if can_upload and disk.room_before_eviction >= 0:
            return
        if is_at_fault:
            missing -= disk.room - disk.room_for_runs  # Only the reserve itself is worth a loss.
        unsaved = sorted(sizes.keys() - copied.keys(), key=lambda path: -sizes[path])
        if missing <= 0 or missing > sum(sizes[path] for path in unsaved):
            return
        doomed = []
        for path in unsaved:
            if missing > 0:
                doomed.append(path)
                self._folder.delete(path)
                last.remains.seen.scan.unreadable[path] = _DISK_IS_FULL
                missing -= sizes[path]
        write_remains(self.spool, last.remains)
        freed = size_text(sum(sizes[path] for path in doomed))
        self._say(f"{self.spool.origin.pod}: deleted {some_of(map(ascii, doomed))} ({freed}), because the disk is full")

    def _note_progress(self) -> None:
        if self._uploader.has_sent_packs:
            self._set_obstacle("")

    def _set_obstacle(self, why: str) -> None:
        with self._lock:
            if self._note and self._note.why != why:
                self._note = replace(self._note, why=why, time=0)
        self.show_life()

    def _conclude(self) -> None:
        pod = self.spool.origin.pod
        if self._loss:
            with suppress(RequestError, OSError, ValueError, TypeError):
                _check_origin(self.spool)
                self._end_run()
        if self._loss or self.spool.end_file.exists():
            withdraw_offers(self.spool.folder)
        with self._lock:
            assert self._note
            if self._loss:
                write_note(self._api, replace(self._note, why=self._loss, time=time.time(), is_lost=True))
            # Before the note goes, for which the run's next pod waits.
            write_file(self.spool.folder / SAVED, b"")
            if not self._loss:
                remove_note(self._api, pod)
            self._note = None
        self._say(f"files of {pod} are lost, because {self._loss}" if self._loss else f"{pod} {self._outcome}")


def _check_origin(spool: Spool) -> None:
    """Raises FormatError. Any operator can write a spool, so the keeper writes only where a run's files go."""
    origin = spool.origin
    place = _ARTIFACTS.fullmatch(origin.artifacts)
    is_log = re.fullmatch(rf"{re.escape(origin.artifacts)}/logs/\w[\w-]*", origin.logs)
    has_numbers = {type(origin.rank), type(origin.generation), type(origin.nodes)} == {int}
    if not (place and place["run"] == origin.run and is_log and has_numbers):
        raise FormatError("the spool names no run")
