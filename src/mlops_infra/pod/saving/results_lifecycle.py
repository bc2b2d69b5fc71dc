"""The agent's work for a pod's results and log: restoring them, saving them, and leaving them on the node."""

from __future__ import annotations

import json
import os
import posixpath
import shutil
import time
import traceback
from contextlib import suppress
from dataclasses import replace
from datetime import datetime
from pathlib import Path
from threading import Lock, Thread

from mlops_infra.common.sizes import size_text
from mlops_infra.pod.common.api import Api
from mlops_infra.pod.common.environment import CODE, SCRATCH
from mlops_infra.pod.common.job import Job, StoppedError
from mlops_infra.pod.common.log import Log
from mlops_infra.pod.common.notes import end_run, obstacle, remove_note
from mlops_infra.pod.common.program import Program
from mlops_infra.pod.common.run_error import DISK_REMEDY, RunError
from mlops_infra.pod.common.tracking import Tracking, log_name
from mlops_infra.pod.common.wait_for_platform import Waiting
from mlops_infra.pod.common.web import RequestError
from mlops_infra.pod.contract.names import RUNS_FOLDER
from mlops_infra.pod.contract.notes import Note, Origin, read_notes, write_note
from mlops_infra.pod.contract.order import Order
from mlops_infra.pod.contract.run_login import present_login
from mlops_infra.pod.node_cache.cache import CACHE
from mlops_infra.pod.saving.copying import Copier
from mlops_infra.pod.saving.last_snapshot import LastSnapshot, TakenOverError
from mlops_infra.pod.saving.peers import Peers
from mlops_infra.pod.saving.results import Project, Results
from mlops_infra.pod.saving.resume import (
    OutdatedError,
    Restored,
    begin_saving,
    choose,
    code_after,
    keep_untaken,
    proposal,
    refuse_older_files,
    restore_run,
    take_over,
    tell_about,
)
from mlops_infra.pod.saving.retention import settle
from mlops_infra.pod.saving.reuse import EarlierFolders, unsaved_predecessors, withdraw_offers
from mlops_infra.pod.saving.save_loop import Saver
from mlops_infra.pod.saving.scan import Scanner, Version
from mlops_infra.pod.saving.tmp_paths import TmpPaths
from mlops_infra.pod.saving.uploader import Uploader
from mlops_infra.pod.saving.watch import Ending, Watch
from mlops_infra.pod.saving.withheld import fingerprints_of
from mlops_infra.pod.snapshots.generations import generation_of
from mlops_infra.pod.snapshots.history import History
from mlops_infra.pod.snapshots.home import HOME, TMP, with_tilde
from mlops_infra.pod.snapshots.ignore import Ignored
from mlops_infra.pod.snapshots.snapshot import FormatError, Snapshot
from mlops_infra.pod.snapshots.spool import SAVED, STOP, UNSAVED, Spool

DISK_IS_USED_UP = "Its node ran out of disk space, and this run had written the most."
_STORED_BY_THE_POD = 64 * 2**20
"""So many last bytes take no longer than handing them to the node keeper."""
_PROGRESS_EVERY = 15
_KEEPER_STARTS = 180
_LAST_UPLOAD_WAITS = 15
"""The seconds for which the last upload waits for an unavailable store. Then the node keeper takes over."""


class Keeping:
    """The results and the log of one pod."""

    def __init__(self, order: Order, job: Job, log: Log) -> None:
        self._recipe = order.recipe
        self._identity = order.identity
        self._job, self._log = job, log
        self._tracking, self._api = Tracking(os.environ, retry_seconds=5), Api(job.api.namespace)
        self._spool = Spool(_place_of_spool(order, job), _origin_of(order, job), order.identity.proof)
        self._peers = Peers.of(job) if job.size > 1 else None
        outputs = posixpath.normpath(f"{order.recipe.folder}/outputs")
        self._scanner = Scanner(CODE, outputs, Ignored(order.recipe.ignored), (*SCRATCH, CACHE), has_home=True)
        if order.recipe.has_program:
            self._scanner.tmp = TmpPaths.of(order.recipe, os.environ)
        self._code: dict[str, Version] = {}
        self._restored = Restored()
        self._saver: Saver | None = None
        self._is_handed_over = False
        """Whether the node keeper takes the last snapshot."""
        self._told = 0.0
        self._noting = Lock()
        self._has_left = False
        self._is_noted, self._obstacle = False, ""

    def has_notes(self) -> bool:
        """Whether files of an earlier pod of this run wait on a node."""
        if not self._recipe.has_program:
            return False
        if unsaved_predecessors(self._spool):
            return True
        return any(note.origin.id == self._identity.id for note in read_notes(self._job.api))

    def note_code(self) -> None:
        """Takes the project's folder as it is now for the code, of which only changes are saved."""
        self._code = self._scanner.scan().versions

    def restore(self, waiting: Waiting, tracking: Tracking, *, is_restart: bool = False) -> None:
        """Lays the last committed snapshots over the code."""
        origin, earlier = self._spool.origin, self._recipe.resumes
        if origin.kind != "release":
            self._wait_for_keeper()
            for note in waiting.for_unsaved_files():
                self._log.say(
                    f"resuming without the last files on {note.origin.node}, which has not saved them. "
                    f"If it does later, `mlops pull {origin.id} --list` shows them."
                )
                remove_note(self._job.api, note.origin.pod)
        if is_restart:
            waiting.when_possible(lambda: take_over(History(tracking, origin.artifacts), origin))
        try:
            self._restored = self._restore_files(waiting, tracking)
        except OutdatedError:
            self._job.start_again()
        except FormatError as error:
            remedy = f"`mlops pull {earlier.id if earlier else origin.id}` fetches the files that are intact."
            raise RunError(f"The saved files cannot be restored: {error}.", remedy) from None
        if earlier and not (self._restored.source.saved or self._restored.files):
            raise RunError(f"The files of {earlier.id} are no longer in the store.", "Start without --resume.")
        if earlier and origin.kind == "release":
            refuse_older_files(self._restored, earlier, self._code)
        tell_about(self._restored, earlier, self._code, origin.node, lambda text: self._log.say(with_tilde(text)))
        for root, place in ((HOME, "home folder"), (TMP, "folder /tmp")):
            if origin.kind == "release" and any(root in copy.snapshot.entries for copy in self._restored.source.saved):
                self._log.say(f"a release does not get the files of the run's {place}")

    @property
    def restored_files(self) -> frozenset[str]:
        return self._restored.files

    def _wait_for_keeper(self) -> None:
        """After a reboot this pod may start before the node keeper has found the folder of the earlier one."""
        for seconds in self._job.every(1):
            pods = unsaved_predecessors(self._spool)
            if not pods or seconds > _KEEPER_STARTS or pods <= {note.origin.pod for note in read_notes(self._job.api)}:
                return

    def _restore_files(self, waiting: Waiting, tracking: Tracking) -> Restored:
        origin = self._spool.origin
        earlier = self._recipe.resumes
        history = History(tracking, origin.artifacts)
        commits = waiting.when_possible(lambda: settle(history))
        proposals = self._exchange(proposal(commits, history.names, origin))
        attempt = max(each["attempt"] for each in proposals)
        self._spool.set_origin(replace(origin, generation=generation_of(attempt, 0)))
        newest = min(each["newest"] for each in proposals)
        waiting.when_possible(lambda: keep_untaken(history, origin.rank, newest))
        source = waiting.when_possible(lambda: choose(tracking, commits, newest, earlier))
        folders = EarlierFolders(self._spool)
        self._told = time.monotonic()
        restored = waiting.when_possible(
            lambda: restore_run(
                tracking, origin, source, earlier, CODE, progress=self._tell_progress, take_local=folders.take
            )
        )
        if folders.taken_size:
            self._log.say(f"{size_text(folders.taken_size)} of the saved files were still on this node")
        folders.delete()
        return restored

    def _exchange(self, own: dict[str, int]) -> list[dict[str, int]]:
        """Returns what each copy proposes."""
        if self._peers is None:
            return [own]
        meeting = self._peers.meet(0, **own)
        while True:
            try:
                next(meeting)
            except StopIteration as met:
                return list(met.value)
            self._job.leave_with_peers()
            self._job.sleep(0.5)

    def _tell_progress(self, done: int, total: int) -> None:
        if self._job.stopping.is_set():
            raise StoppedError
        if self.has_filled_disk:
            raise RunError(DISK_IS_USED_UP, DISK_REMEDY)
        if time.monotonic() > self._told + _PROGRESS_EVERY:
            self._told = time.monotonic()
            self._log.say(f"restoring the saved files: {size_text(done)} of {size_text(total)}")

    @property
    def has_filled_disk(self) -> bool:
        return (self._spool.folder / STOP).exists()

    def prepare_saving(self, program: Program) -> None:
        """Takes the folder as the starting point of all snapshots. That is after `restore`, and before the program."""
        recipe = self._recipe
        assert self._scanner.tmp is not None
        tmp = self._scanner.tmp.with_restored(self._restored.files)
        self._scanner.tmp = tmp
        code = code_after(self._restored, self._scanner, self._code)
        uploader = Uploader(self._tracking, self._spool)
        secrets = fingerprints_of(recipe, os.environ)
        copier = Copier(CODE, self._spool, uploader, secrets)
        project = Project(code, self._scanner.outputs, recipe.ignored, recipe.save_limit, secrets, recipe.unsent, tmp)
        results = Results(project, Snapshot(folder=recipe.folder, outputs=recipe.saved), copier, uploader, self._spool)
        watch = Watch(self._scanner, code, accesses=program.accesses)
        saver = Saver(watch, results, self._peers, say=self._log.say, report=self._report)
        begin_saving(saver, self._restored, needs_first=self._job.has_predecessors)
        self._saver = saver

    def start_saving(self, program: Program) -> None:
        assert self._saver
        Thread(target=self._keep_watching, args=(self._saver, program), daemon=True).start()
        Thread(target=self._note_stop, daemon=True).start()
        self._saver.start()

    def _keep_watching(self, saver: Saver, program: Program) -> None:
        """Observes the project's folder as often as a few percent of a core allow, and before each signal."""
        due = 0.0
        while not program.ended.wait(0.1):
            with suppress(OSError):
                if program.is_paused:
                    saver.watch.observe_before_signal()
                    program.resume()
                elif self.has_filled_disk:
                    program.kill()
                elif time.monotonic() >= due:
                    began = time.thread_time()
                    saver.notices.name_large_folders(saver.watch.observe())
                    took = time.thread_time() - began
                    due = time.monotonic() + max(min(50 * took, 1), 10 * took)

    def _note_stop(self) -> None:
        """A pod that is told to stop may be killed at any moment. Then the next one waits for the node keeper."""
        self._job.stopping.wait()
        self._report("")

    def save_log(self) -> None:
        self._tracking.log_in(present_login())
        with suppress(RequestError):
            self._log.save(self._tracking, self._spool.origin.logs)

    def finish(self, ending: Ending) -> str:
        """Saves the last snapshot and the log, or leaves them in the spool. Returns what is lost, if anything is."""
        self._tracking.log_in(present_login())
        self._tracking.server.retry_seconds = _LAST_UPLOAD_WAITS
        lost = self._finish_results(ending)
        node = self._spool.origin.node
        if self._obstacle:
            self._tracking.server.retry_seconds = 0
            self._log.say(
                f"the last files are not saved yet, because {self._obstacle}. They wait on {node}, "
                "without holding a GPU, and are saved as soon as that is possible."
            )
        try:
            self._log.save(self._tracking, self._spool.origin.logs)
        except RequestError as error:
            if self._saver or not self._job.stopping.is_set():
                self._obstacle = self._obstacle or obstacle(error)
                with suppress(OSError):
                    shutil.copyfile(self._log.path, self._spool.log_file)
        # The keeper would take it for the log of a pod that was killed.
        self._log.path.unlink(missing_ok=True)
        return lost

    def leave(self, status: str, exit_code: int | None) -> None:
        """Gives MLflow the run's status, if it has ended. What is not done yet is left to the node's keeper."""
        if status and not (self._is_handed_over or self._obstacle):
            try:
                end_run(self._tracking, self._identity.run, status, exit_code)
            except RequestError as error:
                self._obstacle = obstacle(error)
        with self._noting:
            self._has_left = True
        if self._obstacle or self._is_handed_over:
            if status:
                with suppress(OSError):
                    self._spool.end_file.write_text(json.dumps([status, exit_code]), "ascii")
            # Without the note the run would count as saved.
            self._api.server.retry_seconds = float("inf")
            self._note(self._obstacle, has_ended=True)
            return
        self._remove_note()
        if status:
            withdraw_offers(self._spool.folder)
        if self._recipe.has_program:
            with suppress(OSError):
                (self._spool.folder / SAVED).touch()
        elif not self._is_noted:
            self._spool.delete()

    def _finish_results(self, ending: Ending) -> str:
        if not self._saver:
            return ""
        try:
            last = LastSnapshot.after(self._saver, ending)
            if (size := last.unsaved_size()) > _STORED_BY_THE_POD:
                self._is_handed_over = True
                self._log.say(f"{self._spool.origin.node} saves the last {size_text(size)}, without holding a GPU")
                return ""
            lost = last.store()
        except RequestError as error:
            self._obstacle = obstacle(error)
            return ""
        except TakenOverError:
            self._is_handed_over = True
            return ""
        except Exception:
            self._log.say(traceback.format_exc())
            self._is_handed_over = True
            return ""
        self._saver.notices.name_lost(lost)
        self._saver.notices.name_withheld()
        self._saver.notices.name_leftovers(last.left_out)
        # Files that cannot be read stay on the node, with the keeper's note.
        self._is_handed_over = bool(lost)
        return "; ".join(f"{with_tilde(path)!r}: {why}" for path, why in lost.items())

    def _report(self, why: str) -> None:
        with self._noting:
            if self._has_left:
                return
            if self._job.stopping.is_set():
                self._note("", has_ended=True)
            elif why:
                self._note(why)
            else:
                self._remove_note()

    def _remove_note(self) -> None:
        if self._is_noted:
            with suppress(RequestError):
                remove_note(self._api, self._job.pod_name)
                self._is_noted = False

    def _note(self, why: str, *, has_ended: bool = False) -> None:
        self._is_noted = True
        with suppress(RequestError):
            write_note(self._api, Note(self._spool.origin, why, time.time(), has_ended))


def _place_of_spool(order: Order, job: Job) -> Path:
    if order.recipe.has_program:
        return Path(RUNS_FOLDER, job.pod_name)
    return CACHE / UNSAVED / job.pod_name


def _origin_of(order: Order, job: Job) -> Origin:
    pod = job.pods()[job.pod_name]
    created = pod["metadata"]["creationTimestamp"]
    return Origin(
        **order.identity.shown,
        kind=order.recipe.kind,
        name=order.recipe.name,
        command="",  # The keepers of all nodes read the notes.
        nodes=order.recipe.nodes,
        submitted=created,
        pod=job.pod_name,
        node=os.environ["NODE"],
        rank=int(job.rank),
        generation=generation_of(int(datetime.fromisoformat(created.replace("Z", "+00:00")).timestamp()), 0),
        logs=f"{order.identity.artifacts}/logs/{log_name(pod)}",
    )
