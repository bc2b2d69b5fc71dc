"""The container beside a run's program: it prepares code and environment, and keeps the log and the results.

The program has a container of its own, so that this one outlives it when it runs out of memory.
"""

from __future__ import annotations

import os
import shlex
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
from mlops_infra.common.waiting import attempts
from mlops_infra.pod.common.environment import CODE, CONTROL, DRIVER, ENVIRONMENT, SCRATCH
from mlops_infra.pod.common.job import Job, StoppedError
from mlops_infra.pod.common.load_queries import counters_in
from mlops_infra.pod.common.log import Log
from mlops_infra.pod.common.masking import printed_forms
from mlops_infra.pod.common.program import Program
from mlops_infra.pod.common.run_error import DISK_REMEDY, MEMORY_REMEDY, RunError
from mlops_infra.pod.common.tracking import DAMAGED_CODE, EXIT_CODE, IDLE_TAG, Tracking, keep_problem, tags_of
from mlops_infra.pod.common.wait_for_platform import Waiting
from mlops_infra.pod.common.web import RequestError
from mlops_infra.pod.contract.jobs import PARENT_TAG, SCHEDULE_TAG, WAITS, conditions, is_leaving, state_of
from mlops_infra.pod.contract.load import STOPPED_AS_IDLE
from mlops_infra.pod.contract.names import ORDER_FILE
from mlops_infra.pod.contract.oom_kills import fails_after_oom_kill
from mlops_infra.pod.contract.order import Order, Result, Rollout
from mlops_infra.pod.contract.recipe import Needs
from mlops_infra.pod.contract.run_input import INPUT_TAG
from mlops_infra.pod.install.advice import (
    DISK_IS_FULL,
    TRAINER_MUST_RESUME,
    explain_failure,
    explain_rejection,
    has_unused_checkpoints,
    last_output,
)
from mlops_infra.pod.install.dvc import configure_dvc
from mlops_infra.pod.install.git_answers import answer_for_git
from mlops_infra.pod.install.inner_client import ACTIVATION, install_client, note_sent_files
from mlops_infra.pod.install.installation import Installation, Installed
from mlops_infra.pod.install.mlflow_runs import hook_environment, hook_image
from mlops_infra.pod.interactive.run_input import AGAIN, RunInput
from mlops_infra.pod.jobs.children import stop_children
from mlops_infra.pod.jobs.failed_starts import refuse_another_start
from mlops_infra.pod.jobs.lost_peers import leave_if_peer_is_lost
from mlops_infra.pod.jobs.schedule import set_up_schedule
from mlops_infra.pod.jobs.variables import with_values_from
from mlops_infra.pod.measuring.monitor import Monitor
from mlops_infra.pod.node_cache import cache
from mlops_infra.pod.node_cache.data import DataSets
from mlops_infra.pod.node_cache.folder_check import check_folders
from mlops_infra.pod.node_cache.source import digest_of_data
from mlops_infra.pod.node_cache.stored_inputs import StoredInputs
from mlops_infra.pod.node_cache.weights import copy_weights
from mlops_infra.pod.saving.results_lifecycle import DISK_IS_USED_UP, Keeping
from mlops_infra.pod.saving.watch import Ending
from mlops_infra.pod.saving.withheld import secret_values
from mlops_infra.pod.serving.content import digest_of_files, digest_of_folder
from mlops_infra.pod.snapshots.restore import fetch_code
from mlops_infra.pod.snapshots.snapshot import SNAPSHOTS, FormatError
from mlops_infra.pod.watchdogs.disk import HomeCache, watch_disk
from mlops_infra.pod.watchdogs.idle import IdleWatch

_LOG_SAVED_EVERY = 15
_LOST_A_PROCESS = "One of its processes was killed for lack of memory."
_OOM_KILL_REMEDY = f"{MEMORY_REMEDY} If the program repeats such work itself, add --allow-oom-kills."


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
            result = self.diagnosed(result.exit_code)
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
            self.release(rollout, keeping, files)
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
        return self.supervise(keeping, self.start_script(first_address, is_new="logs" not in stored))

    def restore(self, keeping: Keeping, *, is_restart: bool) -> None:
        keeping.restore(self.waiting, self.tracking, is_restart=is_restart)
        if has_unused_checkpoints(keeping.restored_files):
            self.log.say(TRAINER_MUST_RESUME)

    def release(self, rollout: Rollout, keeping: Keeping, files: str) -> None:
        # Each run would wait for these imports.
        from mlops_infra.pod.jobs.stored_weights import StoredWeights
        from mlops_infra.pod.serving.release import Release

        deployment = rollout.serving["deployments"]["metadata"]["name"]
        if copies := StoredWeights.of_release(self.recipe.weights, deployment, self.job, self.log.say):
            self.waiting.when_possible(lambda: copies.prepare_copy(self.tracking))
        if weights := self.recipe.weights:
            self.waiting.when_possible(lambda: copy_weights(weights, self.log.say, self.job.stopping))
        if self.recipe.resumes:
            keeping.note_code()
            keeping.restore(self.waiting, self.tracking)
            # Not the run's id: another training may write the same model.
            files += digest_of_files(CODE, keeping.restored_files)
        secrets = self._secrets_in_logs()
        release = Release(rollout, self.job, self.tracking, self.waiting, self.log, secrets=secrets)
        urls = [url for url in self.recipe.data.values() if not weights or url != weights.url]
        data = self.waiting.when_possible(lambda: {url: digest_of_data(url, os.environ) for url in urls})
        if copies:
            self.waiting.when_possible(copies.keep_copy)
        try:
            release.roll_out(self.installed or Installed({}), files, data, is_model=bool(self.recipe.model))
        except RunError as error:
            if advice := explain_rejection(error.problem, self.recipe, has_packages=bool(self.installed)):
                error.remedy = advice.remedy
            raise
        finally:
            if copies:
                copies.drop_unserved(deployment)
        if copies:
            copies.delete_displaced(deployment)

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

    def start_script(self, first_address: str, *, is_new: bool) -> str:
        """Returns the script that the program's container reads before it starts the program."""
        group = {
            "MASTER_ADDR": first_address,
            "MASTER_PORT": 29500,
            "NODE_RANK": self.job.rank,
            "NNODES": self.job.size,
        }
        values = {"PET_NPROC_PER_NODE": self.recipe.gpus or 1, **{f"PET_{key}": group[key] for key in group}}
        if self.job.size > 1:
            values |= {**group, "RANK": self.job.rank, "WORLD_SIZE": self.job.size}
            # With this variable Lightning starts no processes for the other GPUs.
            if self.recipe.gpus <= 1:
                values["LOCAL_RANK"] = 0
        # MLflow would fail a second process that logs another value for a parameter.
        if self.recipe.is_continued and is_new and self.job.rank == "0":
            values["MLFLOW_RUN_ID"] = self.identity.run
        lines = [f"cd {shlex.quote(str(CODE / self.recipe.folder))}", "umask 002", *configure_dvc(self.recipe.folder)]
        if self.recipe.image and "MLFLOW_RUN_ID" in values:
            lines += hook_image(CONTROL, self.identity.run, self.identity.experiment_id)
        if "SHELL" not in self.recipe.env:
            # For a notebook's terminals.
            lines.append('export SHELL="$(command -v bash || command -v sh)"')
        if self.installed:
            values |= self.installed.variables
            lines.append(f'export PATH="{ENVIRONMENT}/bin:$PATH"')
        if self.recipe.client:
            lines += ACTIVATION
        if self.installed:
            lines += answer_for_git(self.recipe.tags)
        if self.input:
            lines += self.input.connect(self.job, self.program.kill)
        own = {name: value for name, value in values.items() if name not in self.recipe.env}
        return "\n".join([*lines, *(f"export {name}={shlex.quote(str(value))}" for name, value in own.items())])

    def _secrets_in_logs(self) -> set[bytes]:
        return printed_forms(secret_values(self.recipe, os.environ).values())

    def supervise(self, keeping: Keeping, script: str) -> int:
        """Starts the program, has what it writes saved, and returns its exit code."""
        program = self.program
        if self.recipe.image and SCHEDULE_TAG in self.recipe.tags:
            self.log.say(f"its image is {self.recipe.image}")
        keeping.prepare_saving(program)
        program.start(script, self.log.add, self._secrets_in_logs(), is_interactive=self.input is not None)
        while not program.started.wait(2):
            if self.job.stopping.is_set():
                raise StoppedError
            if (state := self.program_state()) and not program.started.is_set():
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

    def program_state(self) -> Json:
        """Returns what the kubelet reports about the program's container once it has ended."""
        pod = self.job.pods().get(self.job.pod_name)
        return state_of(pod, "program").get("terminated", {}) if pod else {}

    def diagnosed(self, code: int) -> Result:
        """Returns the result of the program, with the cause of its failure if there is evidence for one."""
        if self.job.stopping.is_set():
            return Result(code)
        if not code and self.has_lost_a_process():
            return Result(128 + signal.SIGKILL, f"{_LOST_A_PROCESS} Its results may be incomplete.", _OOM_KILL_REMEDY)
        if not code:
            return Result(code)
        if self.input and self.input.is_cut and code > 128:
            return Result(1, "It was ended, because the connection that has its input was lost.", AGAIN)
        if self.keeping and self.keeping.has_filled_disk:
            return Result(1, DISK_IS_USED_UP, DISK_REMEDY)
        if code == 128 + signal.SIGKILL and self.has_run_out_of_memory():
            return Result(code, f"It ran out of memory ({self.recipe.memory or 'that of its node'}).", MEMORY_REMEDY)
        output = last_output(self.log.tail, CONTROL / "log")
        report = DRIVER.read_text("utf-8") if DRIVER.exists() else ""
        advice = explain_failure(output, code, self.recipe, report)
        if not advice.problem and self.has_lost_a_process():
            return Result(code, _LOST_A_PROCESS, MEMORY_REMEDY)
        return Result(code, *advice)

    def has_lost_a_process(self) -> bool:
        """Whether the kernel has killed one of the program's processes for memory, and the run does not allow that."""
        return fails_after_oom_kill(self.recipe) and bool(counters_in(self.program.last_cgroup()).memory_kills)

    def has_run_out_of_memory(self) -> bool:
        for _ in attempts(14, 1):
            if state := self.program_state():
                return state.get("reason") == "OOMKilled"
        return False

    def ending(self) -> Ending:
        code, was_stopped = self.program.exit_code, self.program.was_stopped
        if not code and not was_stopped:
            if self.has_lost_a_process():
                return Ending.INTERRUPTED
            return Ending.SUCCEEDED
        if not code:
            return Ending.OBEYED
        is_from_our_signal = was_stopped and code == 128 + signal.SIGTERM
        is_from_a_signal = 128 < code <= 128 + signal.SIGRTMAX and not is_from_our_signal
        return Ending.KILLED if is_from_a_signal or DISK_IS_FULL in self.log.tail else Ending.INTERRUPTED

    def stop_what_it_has_started(self, status: str) -> None:
        """Does so if this run was stopped, or has failed. After an eviction the next pod finds them again."""
        if self.recipe.launches and status in ("KILLED", "FAILED"):
            stop_children(self.job.api, self.tracking, self.job.id)

    def close_log(self, result: Result) -> None:
        """Says what the program has used, and what has ended it."""
        if self.monitor:
            self.monitor.conclude(has_failed=bool(result.exit_code) and not self.program.was_stopped)
        if result.problem and not self.job.stopping.is_set():
            self.log.say(result.problem)

    def keep_reason(self, why_idle: str) -> None:
        """Lets MLflow tell after the Job is gone that the run was stopped for its idle GPUs, if it was."""
        if why_idle:
            with suppress(RequestError):
                self.tracking.post("runs/set-tag", run_id=self.identity.run, key=IDLE_TAG, value=why_idle)

    def finish(self, result: Result) -> int:
        """Saves everything, and reports the result unless another pod goes on. Returns this container's exit code."""
        job, keeping = self.job, self.keeping
        # Like the diagnosis, this reads the end of the log, so it comes before our own last lines.
        ending = self.ending()
        self.close_log(result)
        lost = keeping.finish(ending) if keeping else ""
        # If it gave up while the API is away, the Job would run the program again.
        job.api.server.retry_seconds = float("inf")
        if result.exit_code:
            leave_if_peer_is_lost(job)
        pod, present_job = job.pods().get(job.pod_name), job.api("GET", f"jobs/{job.name}")
        is_complete = not (result.exit_code or lost or self.program.was_stopped) and job.size == 1
        why_idle = present_job["metadata"]["annotations"].get(STOPPED_AS_IDLE, "") if present_job else ""
        is_stopped = not is_complete and (job.stopping.is_set() or pod is None or is_leaving(pod) or bool(why_idle))
        if lost and not result.exit_code:
            result = Result(1, f"Not all results were saved: {lost[:2000]}")
        may_report = present_job is not None and not Result.of_job(present_job) and not is_stopped
        # One copy that succeeds does not decide for the others.
        reports = may_report and (bool(result.exit_code) or job.size == 1)
        if present_job is None or (why_idle and is_stopped):
            status = "KILLED"
            self.keep_reason(why_idle)
        elif ("FailureTarget" in conditions(present_job) and not why_idle) or (result.exit_code and not is_stopped):
            status = "FAILED"
        elif may_report and job.rank == "0":
            status = "FINISHED"
        else:
            status = ""
        self.stop_what_it_has_started(status)
        if reports:
            with suppress(RequestError):
                keep_problem(self.tracking, self.identity.run, result.problem, result.remedy)
        if keeping:
            keeping.leave(status, result.exit_code if reports else None)
        if is_stopped:
            return 128 + signal.SIGTERM
        if reports:
            job.report(result)
        if self.installed:
            self.installed.leave_to_next_run()
        return result.exit_code


def main() -> int:
    program, code = Program(CONTROL), 1
    try:
        code = Agent(Order.from_json(Path(ORDER_FILE).read_text("utf-8")), program).main()
    finally:
        program.skip(code)
    return code


if __name__ == "__main__":
    sys.exit(main())
