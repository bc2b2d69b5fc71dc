"""Tells how a program has ended, and why it has failed."""

from __future__ import annotations

import signal
from dataclasses import dataclass

from mlops_infra.common.json_types import Json
from mlops_infra.common.waiting import attempts
from mlops_infra.pod.common.environment import CONTROL, DRIVER
from mlops_infra.pod.common.job import Job
from mlops_infra.pod.common.load_queries import counters_in
from mlops_infra.pod.common.log import Log
from mlops_infra.pod.common.program import Program
from mlops_infra.pod.common.run_error import DISK_REMEDY, MEMORY_REMEDY
from mlops_infra.pod.contract.jobs import state_of
from mlops_infra.pod.contract.oom_kills import fails_after_oom_kill
from mlops_infra.pod.contract.order import Result
from mlops_infra.pod.contract.recipe import Recipe
from mlops_infra.pod.install.advice import (
    DISK_IS_FULL,
    explain_failure,
    last_output,
)
from mlops_infra.pod.interactive.run_input import AGAIN, RunInput
from mlops_infra.pod.saving.results_lifecycle import DISK_IS_USED_UP
from mlops_infra.pod.saving.watch import Ending

_LOST_A_PROCESS = "One of its processes was killed for lack of memory."
_OOM_KILL_REMEDY = f"{MEMORY_REMEDY} If the program repeats such work itself, add --allow-oom-kills."


@dataclass(frozen=True)
class Diagnosis:
    """The evidence about one pod's program."""

    recipe: Recipe
    job: Job
    program: Program
    log: Log
    input: RunInput | None

    def program_state(self) -> Json:
        """Returns what the kubelet reports about the program's container once it has ended."""
        pod = self.job.pods().get(self.job.pod_name)
        return state_of(pod, "program").get("terminated", {}) if pod else {}

    def result(self, code: int, *, has_filled_disk: bool) -> Result:
        """Returns the result of the program, with the cause of its failure if there is evidence for one."""
        if self.job.stopping.is_set():
            return Result(code)
        if not code and self._has_lost_a_process():
            return Result(128 + signal.SIGKILL, f"{_LOST_A_PROCESS} Its results may be incomplete.", _OOM_KILL_REMEDY)
        if not code:
            return Result(code)
        if self.input and self.input.is_cut and code > 128:
            return Result(1, "It was ended, because the connection that has its input was lost.", AGAIN)
        if has_filled_disk:
            return Result(1, DISK_IS_USED_UP, DISK_REMEDY)
        if code == 128 + signal.SIGKILL and self._has_run_out_of_memory():
            return Result(code, f"It ran out of memory ({self.recipe.memory or 'that of its node'}).", MEMORY_REMEDY)
        output = last_output(self.log.tail, CONTROL / "log")
        report = DRIVER.read_text("utf-8") if DRIVER.exists() else ""
        advice = explain_failure(output, code, self.recipe, report)
        if not advice.problem and self._has_lost_a_process():
            return Result(code, _LOST_A_PROCESS, MEMORY_REMEDY)
        return Result(code, *advice)

    def _has_lost_a_process(self) -> bool:
        """Whether the kernel has killed one of the program's processes for memory, and the run does not allow that."""
        return fails_after_oom_kill(self.recipe) and bool(counters_in(self.program.last_cgroup()).memory_kills)

    def _has_run_out_of_memory(self) -> bool:
        for _ in attempts(14, 1):
            if state := self.program_state():
                return state.get("reason") == "OOMKilled"
        return False

    def ending(self) -> Ending:
        code, was_stopped = self.program.exit_code, self.program.was_stopped
        if not code and not was_stopped:
            if self._has_lost_a_process():
                return Ending.INTERRUPTED
            return Ending.SUCCEEDED
        if not code:
            return Ending.OBEYED
        is_from_our_signal = was_stopped and code == 128 + signal.SIGTERM
        is_from_a_signal = 128 < code <= 128 + signal.SIGRTMAX and not is_from_our_signal
        return Ending.KILLED if is_from_a_signal or DISK_IS_FULL in self.log.tail else Ending.INTERRUPTED
