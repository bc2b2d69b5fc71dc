"""The result of a run."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from mlops_infra.core import Outcome, Plan, StepResult
from mlops_infra.errors import ExitCode

__all__ = ["GOOD", "RunResult", "exit_code_of"]

GOOD = frozenset({Outcome.OK, Outcome.CHANGED})


@dataclass(frozen=True, slots=True)
class RunResult:
    """`plan` is the plan that was applied, computed after the lock was taken. `directory` has the record of the run."""

    run_id: str
    plan: Plan
    results: tuple[StepResult, ...]
    directory: Path
    interrupted: bool = False
    seconds: float = 0.0
    stopped: str = ""
    """Why no further steps were started, if the run was stopped."""

    @property
    def changed(self) -> bool:
        return any(r.changed for r in self.results)

    @property
    def failed(self) -> tuple[StepResult, ...]:
        return tuple(r for r in self.results if r.outcome not in GOOD)

    @property
    def exit_code(self) -> ExitCode:
        return exit_code_of(self.results, interrupted=self.interrupted)


def exit_code_of(results: Sequence[StepResult], *, interrupted: bool = False) -> ExitCode:
    """0: all steps succeeded; 3: all steps succeeded on some hosts; 1: failed; 4: no host could be reached."""
    if interrupted:
        return ExitCode.INTERRUPTED
    bad = {r.id.host for r in results if r.outcome not in GOOD}
    if not bad:
        return ExitCode.DONE
    if all(r.outcome is Outcome.UNREACHABLE for r in results):
        return ExitCode.UNREACHABLE
    fine = {r.id.host for r in results} - bad
    return ExitCode.PARTLY if fine else ExitCode.FAILED
