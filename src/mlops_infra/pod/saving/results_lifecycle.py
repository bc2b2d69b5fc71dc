"""The agent's work for a pod's results and log: restoring them, saving them, and leaving them on the node."""

from __future__ import annotations

import json
import os
import posixpath
import shutil
import time
import traceback
from contextlib import suppress
from dataclasses import asdict
from datetime import datetime
from threading import Thread

from mlops_infra.pod.common.api import Api
from mlops_infra.pod.common.contract import Order
from mlops_infra.pod.common.environment import CODE, CONTROL, SCRATCH
from mlops_infra.pod.common.job import Job, RunError
from mlops_infra.pod.common.log import Log
from mlops_infra.pod.common.notes import (
    KEPT_SECONDS,
    Note,
    Origin,
    end_run,
    obstacle,
    read_notes,
    remove_note,
    write_note,
)
from mlops_infra.pod.common.program import Program
from mlops_infra.pod.common.text import time_text
from mlops_infra.pod.common.tracking import Tracking, log_name
from mlops_infra.pod.common.wait_for_platform import Waiting, present_login
from mlops_infra.pod.common.web import RequestError
from mlops_infra.pod.node_cache.cache import CACHE
from mlops_infra.pod.saving.results import Results
from mlops_infra.pod.saving.resume import OutdatedError, Restored, restore_run, tell_about, watch_after
from mlops_infra.pod.saving.save_loop import Saver
from mlops_infra.pod.saving.scan import Scanner, Version
from mlops_infra.pod.saving.watch import Ending, Watch
from mlops_infra.pod.snapshots.ignore import Ignored
from mlops_infra.pod.snapshots.snapshot import FormatError, Snapshot
from mlops_infra.pod.snapshots.spool import UNSAVED, Spool

_WITH_KEEPER, _WITHOUT_KEEPER = 15, 3600
"""The seconds for which the last upload waits for a store that is away."""


class Keeping:
    """The results and the log of one pod.

    Without a keeper on the node, as on a platform of release 0.3, nothing outlasts the pod.
    """

    def __init__(self, order: Order, job: Job, log: Log) -> None:
        self._recipe, self._identity, self._has_keeper = order.recipe, order.identity, order.has_node_keeper
        self._job, self._log = job, log
        self._tracking, self._api = Tracking(os.environ, retry_seconds=5), Api(job.api.namespace)
        folder = CACHE / UNSAVED / job.pod_name if self._has_keeper else CONTROL / UNSAVED
        self._spool = Spool.create(folder, _origin_of(order, job))
        outputs = posixpath.normpath(f"{order.recipe.folder}/outputs")
        self._scanner = Scanner(CODE, outputs, Ignored(order.recipe.ignored), (*SCRATCH, CACHE))
        self._code: dict[str, Version] = {}
        self._restored = Restored()
        self._saving: tuple[Watch, Results, Saver] | None = None
        self._is_noted, self._obstacle = False, ""

    def has_notes(self) -> bool:
        """Whether files of an earlier pod of this run wait on a node."""
        if not self._has_keeper or not self._recipe.has_program:
            return False
        return any(note.origin.id == self._identity.id for note in read_notes(self._job.api))

    def note_code(self) -> None:
        """Takes the project's folder as it is now for the code, of which only changes are saved."""
        self._code = self._scanner.scan().versions

    def restore(self, waiting: Waiting, tracking: Tracking) -> None:
        """Lays the last committed snapshots over the code."""
        origin, earlier = self._spool.origin, self._recipe.resumes
        if self._has_keeper and origin.kind != "release":
            for note in waiting.for_unsaved_files():
                self._log.say(f"resuming without the last files on {note.origin.node}, which has not saved them")
                remove_note(self._job.api, note.origin.pod)
        try:
            self._restored = waiting.when_possible(
                lambda: restore_run(tracking, origin.artifacts, earlier, CODE, rank=origin.rank, size=origin.nodes)
            )
        except OutdatedError:
            self._job.start_again()
        except FormatError as error:
            remedy = f"`mlops pull {earlier.id if earlier else origin.id}` fetches the files that are intact."
            raise RunError(f"The saved files cannot be restored: {error}.", remedy) from None
        if earlier and not (self._restored.snapshots or self._restored.files):
            raise RunError(f"The files of {earlier.id} are no longer in the store.", "Start without --resume.")
        tell_about(self._restored, earlier, self._code, origin.node, self._log.say)

    def prepare_saving(self) -> None:
        """Takes the folder as the starting point of all snapshots. That is after `restore`, and before the program."""
        watch = watch_after(self._restored, self._scanner, self._code)
        empty = Snapshot(folder=self._recipe.folder, outputs=self._recipe.saved)
        results = Results(watch, self._spool, self._tracking, empty, self._recipe.save_limit)
        if self._restored.snapshots or self._restored.files or self._job.has_predecessors:
            results.begin_with(self._restored.own)
        saver = Saver(watch, results, self._spool, self._tracking, say=self._log.say, report=self._report)
        self._saving = watch, results, saver

    def start_saving(self, program: Program) -> None:
        assert self._saving
        watch, _, saver = self._saving
        Thread(target=_keep_watching, args=(watch, program), daemon=True).start()
        saver.start()

    def save_log(self) -> None:
        self._tracking.log_in(present_login())
        with suppress(RequestError):
            self._log.save(self._tracking, self._spool.origin.logs)

    def finish(self, ending: Ending) -> str:
        """Saves the last snapshot and the log, or leaves them in the spool. Returns what is lost, if anything is."""
        self._tracking.log_in(present_login())
        self._tracking.server.retry_seconds = _WITH_KEEPER if self._has_keeper else _WITHOUT_KEEPER
        lost = self._finish_results(ending)
        if self._obstacle and self._has_keeper:
            self._tracking.server.retry_seconds = 0
            until, node = time_text(time.time() + KEPT_SECONDS), self._spool.origin.node
            self._log.say(
                f"the last files are not saved yet, because {self._obstacle}. They wait on {node} until {until}, "
                "without holding a GPU, and are saved as soon as that is possible."
            )
        try:
            self._log.save(self._tracking, self._spool.origin.logs)
        except RequestError as error:
            if self._saving or not self._job.stopping.is_set():
                self._obstacle = self._obstacle or obstacle(error)
                with suppress(OSError):
                    shutil.copyfile(self._log.path, self._spool.log_file)
        return lost

    def leave(self, status: str, exit_code: int | None) -> None:
        """Gives MLflow the run's status, if it has ended. What is not done yet is left to the node's keeper."""
        if status and not (self._obstacle and self._has_keeper):
            try:
                end_run(self._tracking, self._identity.run, status, exit_code)
            except RequestError as error:
                self._obstacle = obstacle(error)
        if not self._obstacle:
            self._report("")
            if not self._is_noted:
                self._spool.delete()
            return
        if status:
            with suppress(OSError):
                self._spool.end_file.write_text(json.dumps([status, exit_code]), "ascii")
        self._api.server.retry_seconds = 60
        self._note(self._obstacle, until=time.time() + KEPT_SECONDS)

    def _finish_results(self, ending: Ending) -> str:
        if not self._saving:
            return ""
        _, results, saver = self._saving
        if self._job.stopping.is_set():
            # This pod may be killed at any moment. Then the next one waits for the node's keeper.
            self._note("", until=time.time() + KEPT_SECONDS)
        try:
            self._obstacle = saver.finish(ending)
        except Exception as error:
            self._log.say(traceback.format_exc())
            return f"the last snapshot has failed: {error!r}"
        if self._obstacle and not (self._has_keeper and self._spool.list_file.exists()):
            return self._obstacle
        return "; ".join(f"{path!r}: {why}" for path, why in results.latest.lost.items())

    def _report(self, why: str) -> None:
        if why:
            self._note(why)
        elif self._is_noted:
            with suppress(RequestError):
                remove_note(self._api, self._job.pod_name)
                self._is_noted = False

    def _note(self, why: str, until: float = 0) -> None:
        if self._has_keeper:
            self._is_noted = True
            with suppress(RequestError):
                write_note(self._api, Note(self._spool.origin, why, time.time(), until))


def _origin_of(order: Order, job: Job) -> Origin:
    pod = job.pods()[job.pod_name]
    created = pod["metadata"]["creationTimestamp"]
    return Origin(
        **asdict(order.identity),
        kind=order.recipe.kind,
        command=order.recipe.tags.get("mlops.command", "")[:200],
        nodes=order.recipe.nodes,
        submitted=created,
        pod=job.pod_name,
        node=os.environ["NODE"],
        rank=int(job.rank),
        generation=int(datetime.fromisoformat(created.replace("Z", "+00:00")).timestamp()),
        logs=f"{order.identity.artifacts}/logs/{log_name(pod)}",
    )


def _keep_watching(watch: Watch, program: Program) -> None:
    """Observes the project's folder as often as a few percent of a core allow, and before each signal."""
    due = 0.0
    while not program.ended.wait(0.1):
        with suppress(OSError):
            if program.is_paused:
                watch.observe_before_signal()
                program.resume()
            elif time.monotonic() >= due:
                began = time.thread_time()
                watch.observe()
                took = time.thread_time() - began
                due = time.monotonic() + max(min(50 * took, 1), 10 * took)
