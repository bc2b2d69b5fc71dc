"""The container beside a run's program: it prepares code and environment, and keeps the log and the results.

The program has a container of its own, so that this one outlives it when it runs out of memory.
"""

from __future__ import annotations

import os
import shutil
import signal
import sys
import traceback
from collections.abc import Container
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from threading import Thread

from mlops_infra.common.json_types import Json
from mlops_infra.pod.agent_steps.diagnosis import Diagnosis
from mlops_infra.pod.agent_steps.releasing import Releasing
from mlops_infra.pod.agent_steps.reporting import report_end
from mlops_infra.pod.agent_steps.start_script import start_script
from mlops_infra.pod.common.environment import CODE, CONTROL, DRIVER, ENVIRONMENT, SCRATCH
from mlops_infra.pod.common.job import Job, StoppedError
from mlops_infra.pod.common.log import Log
from mlops_infra.pod.common.program import Program
from mlops_infra.pod.common.run_error import DISK_REMEDY, RunError
from mlops_infra.pod.common.tracking import DAMAGED_CODE, EXIT_CODE, Tracking, tags_of
from mlops_infra.pod.common.wait_for_platform import Waiting
from mlops_infra.pod.common.web import RequestError
from mlops_infra.pod.contract.jobs import PARENT_TAG, SCHEDULE_TAG, WAITS
from mlops_infra.pod.contract.names import ORDER_FILE
from mlops_infra.pod.contract.order import Order, Result
from mlops_infra.pod.contract.recipe import Needs
from mlops_infra.pod.contract.run_input import INPUT_TAG
from mlops_infra.pod.install.advice import (
    TRAINER_MUST_RESUME,
    has_unused_checkpoints,
)
from mlops_infra.pod.install.inner_client import install_client, note_sent_files
from mlops_infra.pod.install.installation import Installation, Installed
from mlops_infra.pod.install.mlflow_runs import hook_environment
from mlops_infra.pod.interactive.run_input import RunInput
from mlops_infra.pod.jobs.failed_starts import refuse_another_start
from mlops_infra.pod.jobs.schedule import set_up_schedule
from mlops_infra.pod.jobs.variables import with_values_from
from mlops_infra.pod.measuring.monitor import Monitor
from mlops_infra.pod.node_cache import cache
from mlops_infra.pod.node_cache.data import DataSets
from mlops_infra.pod.node_cache.folder_check import check_folders
from mlops_infra.pod.node_cache.stored_inputs import StoredInputs
from mlops_infra.pod.saving.results_lifecycle import Keeping
from mlops_infra.pod.saving.withheld import secrets_in_logs
from mlops_infra.pod.serving.content import digest_of_folder
from mlops_infra.pod.snapshots.restore import fetch_code
from mlops_infra.pod.snapshots.snapshot import SNAPSHOTS, FormatError
from mlops_infra.pod.watchdogs.disk import HomeCache, watch_disk
from mlops_infra.pod.watchdogs.idle import IdleWatch

_LOG_SAVED_EVERY = 15


class Agent:
    """The life of one pod: it prepares the program, supervises it, and reports how it has ended."""

    def __init__(self, order: Order, program: Program) -> None:
        order = replace(order, recipe=with_values_from(order.recipe, os.environ))
        self.order, self.recipe, self.identity = order, order.recipe, order.identity
        self.program, self.job, self.log = program, Job(order), Log(CONTROL / "log")
        self.tracking = Tracking(os.environ, retry_seconds=10)
        self.has_gpus = bool(order.recipe.gpus) and order.recipe.has_program
        self.waiting = Waiting(self.job, self.tracking, self.log.say, has_gpus=self.has_gpus)
        self.keeping: Keeping | None = None
        self.installed: Installed | None = None
        self.monitor: Monitor | None = None
        self.input = RunInput(CONTROL) if INPUT_TAG in order.recipe.tags else None
        self.diagnosis = Diagnosis(self.recipe, self.job, program, self.log, self.input)
        self.home, self.view = HomeCache(self.log.say), cache.view_of(self.job.pod_name)
        signal.signal(signal.SIGTERM, lambda *_: self.job.stopping.set())
        signal.signal(signal.SIGIO, signal.SIG_IGN)
        Thread(target=self.log.serve, daemon=True).start()

    def main(self) -> int:
        result = Result(1)
        try:
            self.keeping = Keeping(self.order, self.job, self.log)
            # The code counts also if the diagnosis fails.
            result = Result(self.work(self.keeping))
            result = self.diagnosis.result(result.exit_code, has_filled_disk=self.keeping.has_filled_disk)
        except StoppedError:
            pass
        except RunError as error:
            result = replace(result, problem=error.problem, remedy=error.remedy)
        except RequestError as error:
            if error.url.startswith(self.job.api.server.url) and not error.is_refusal:
                self.job.stopping.set()  # The only master may be rebooting. The Job will make another pod.
            result = replace(result, problem=f"A request has failed: {error}", remedy="Try again.")
        except Exception as error:
            self.log.say(traceback.format_exc())
            remedy = DISK_REMEDY if "No space" in str(error) else ""
            result = replace(result, problem=f"The run could not be prepared: {error}", remedy=remedy)
        return self.finish(result)

    def work(self, keeping: Keeping) -> int:
        """Prepares and runs the program, or does what the run's kind does instead. Returns its exit code."""
        recipe, when_possible = self.recipe, self.waiting.when_possible
        if job := self.job.wait_for_predecessors():
            # The last pod was evicted just as it had reported its result, or a backup has brought the Job back.
            if reported := Result.of_job(job):
                return reported.exit_code
            if WAITS in job["metadata"]["annotations"]:
                self.job.note_wait(None)
        tags, stored, has_notes = when_possible(lambda: self.fetch(keeping))
        if EXIT_CODE in tags:
            return int(tags[EXIT_CODE])
        # The pod of a sweep, a schedule or a release has no folders. What it starts checks them.
        if recipe.has_program:
            check_folders(recipe.data, self.log.say)
        # The installation adds files.
        files = digest_of_folder(CODE) if self.order.rollout else ""
        if needs := recipe.needs:
            self.installed = when_possible(lambda: self.install(needs, stored))
        if recipe.has_program:
            sets = DataSets(self.order.cache_size, self.log.say, self.job.stopping)
            when_possible(lambda: sets.provide_all(recipe.data.values(), self.view))
            when_possible(lambda: StoredInputs(self.tracking, sets).provide_all(recipe.data.values(), self.view))
        if rollout := self.order.rollout:
            releasing = Releasing(recipe, self.job, self.tracking, self.waiting, self.log)
            releasing.release(rollout, keeping, self.installed, files)
            return 0
        # Also for a schedule, so that what would fail at night fails now.
        if client := recipe.client:
            when_possible(lambda: install_client(client, self.tracking, self.log.say))
        if recipe.sweep:
            from mlops_infra.pod.jobs.sweep import RunningSweep

            RunningSweep(self.order, self.job, self.tracking, self.waiting, self.log).run(keeping.save_log)
            return 0
        if recipe.timetable:
            set_up_schedule(self.order, self.job.api)
            return 0
        hook_environment(ENVIRONMENT, CONTROL, self.identity.run, self.identity.experiment_id)
        first_address = self.job.meet_peers()
        (CODE / recipe.saved).mkdir(parents=True, exist_ok=True)
        keeping.note_code()
        is_restart = has_notes or SNAPSHOTS in stored or self.job.has_predecessors
        # Other ranks may have saved since the artifacts were listed.
        if is_restart or recipe.resumes or recipe.nodes > 1:
            self.restore(keeping, is_restart=is_restart)
        script = start_script(self.order, self.job, self.installed, first_address, is_new="logs" not in stored)
        return self.supervise(keeping, script)

    def restore(self, keeping: Keeping, *, is_restart: bool) -> None:
        keeping.restore(self.waiting, self.tracking, is_restart=is_restart)
        if has_unused_checkpoints(keeping.restored_files):
            self.log.say(TRAINER_MUST_RESUME)

    def fetch(self, keeping: Keeping) -> tuple[dict[str, str], dict[str, Json], bool]:
        """Unpacks the code. Returns the run's tags, the top of its artifacts, and whether files wait on a node."""
        with ThreadPoolExecutor() as pool:
            unpacked = pool.submit(self.unpack)
            record = pool.submit(self.tracking.get, "runs/get", run_id=self.identity.run)
            # In this order, because a node's keeper removes its note after it has committed.
            has_notes = keeping.has_notes()
            stored = self.tracking.entries(self.identity.artifacts)
            unpacked.result()
        return tags_of(record.result()["run"]), stored, has_notes

    def unpack(self) -> None:
        shutil.rmtree(CODE, ignore_errors=True)
        if model := self.recipe.model:
            for name in self.tracking.files(model):
                self.tracking.download(f"{model}/{name}", CODE / name)
        elif self.recipe.code:
            try:
                fetch_code(self.tracking, self.recipe.code, CODE, cache.CACHE / "code")
            except FormatError as error:
                self.tracking.post("runs/set-tag", run_id=self.identity.run, key=DAMAGED_CODE, value="true")
                remedy = "Start it again from the project's folder, which sends all of the code again."
                raise RunError(f"The stored code is not the one that was sent: {error}.", remedy) from None
        (CODE / self.recipe.folder).mkdir(parents=True, exist_ok=True)
        if self.recipe.client:
            note_sent_files()

    def install(self, needs: Needs, stored: Container[str]) -> Installed:
        return Installation(
            order=self.order, needs=needs, stored=stored, tracking=self.tracking, waiting=self.waiting,
            driver=self.driver_report, say=self.log.say,
        ).install()  # fmt: skip

    def driver_report(self) -> str:
        """Returns what nvidia-smi says in the program's container; nothing without GPUs, or without an answer."""
        if self.has_gpus:
            for seconds in self.job.every(0.1):
                report = DRIVER.read_text("utf-8") if DRIVER.exists() else ""
                if report or seconds > 30:
                    return report
        return ""

    def supervise(self, keeping: Keeping, script: str) -> int:
        """Starts the program, has what it writes saved, and returns its exit code."""
        program = self.program
        if self.input:
            script = "\n".join([script, *self.input.connect(self.job, program.kill)])
        if self.recipe.image and SCHEDULE_TAG in self.recipe.tags:
            self.log.say(f"its image is {self.recipe.image}")
        keeping.prepare_saving(program)
        program.start(
            script, self.log.add, secrets_in_logs(self.recipe, os.environ), is_interactive=self.input is not None
        )
        while not program.started.wait(2):
            if self.job.stopping.is_set():
                raise StoppedError
            if (state := self.diagnosis.program_state()) and not program.started.is_set():
                refuse_another_start(state, self.job.pods().values())
                self.log.say("the program's container did not start, so the run continues in a new pod")
                self.job.start_again()
        keeping.start_saving(program)
        # Nobody waits for the first line of what a sweep, a schedule or another run starts.
        if self.installed and not self.recipe.tags.keys() & {PARENT_TAG, SCHEDULE_TAG}:
            self.installed.prepare_next_run()
        self.monitor = Monitor(self.order, self.job, program, self.log.say)
        self.monitor.start()
        Thread(target=watch_disk, args=(SCRATCH, self.job.take_blame_for_disk), daemon=True).start()
        idle = IdleWatch(self.recipe.idle, CODE, self.log) if self.recipe.kind == "notebook" else None
        while not program.ended.wait(_LOG_SAVED_EVERY):
            with suppress(RequestError):
                self.job.leave_with_peers()
            if idle:
                idle.check(self.monitor.busy_samples)
            self.home.name_large_files()
            keeping.save_log()
        self.home.name_large_files()
        return program.exit_code

    def close_log(self, result: Result) -> None:
        """Says what the program has used, and what has ended it."""
        if self.monitor:
            self.monitor.conclude(has_failed=bool(result.exit_code) and not self.program.was_stopped)
        if result.problem and not self.job.stopping.is_set():
            self.log.say(result.problem)

    def finish(self, result: Result) -> int:
        """Saves everything, and reports the result unless another pod goes on. Returns this container's exit code."""
        # Like the diagnosis, this reads the end of the log, so it comes before our own last lines.
        ending = self.diagnosis.ending()
        self.close_log(result)
        lost = self.keeping.finish(ending) if self.keeping else ""
        was_stopped = self.program.was_stopped
        code = report_end(
            self.order, self.job, self.tracking, self.keeping, result=result, lost=lost, was_stopped=was_stopped
        )
        if code is None:
            return 128 + signal.SIGTERM
        if self.installed:
            self.installed.leave_to_next_run()
        return code


def main() -> int:
    program, code = Program(CONTROL), 1
    try:
        code = Agent(Order.from_json(Path(ORDER_FILE).read_text("utf-8")), program).main()
    finally:
        program.skip(code)
    return code


if __name__ == "__main__":
    sys.exit(main())
