"""The guards of a plan that was made while the API of an existing cluster did not answer.

Such a plan must run, because it may repair the API server. Its guards run before the first step at the API instead.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any

from mlops_infra.core import API, Facts, Phase, Plan, Probe, StepId
from mlops_infra.engine.apply import GroupRun
from mlops_infra.engine.failed_reads import FailedReads, failed_reads, is_built_in, unread_of
from mlops_infra.engine.observation import all_steps
from mlops_infra.engine.planner import plan_steps, wanted
from mlops_infra.errors import InfraError

__all__ = ["ApiGuard", "LateGuard"]


@dataclass(frozen=True, slots=True)
class ApiGuard:
    """`check` raises InfraError for a plan that must not run. It needs the answers to `probes`, and to the steps'."""

    probes: frozenset[Probe[Any]]
    check: Callable[[Plan, Facts], None]


class LateGuard:
    """Runs a guard once in a run. It needs no lock, because the steps of the API run one by one."""

    def __init__(self, guard: ApiGuard, phases: Sequence[Phase], chosen: frozenset[StepId]) -> None:
        self._guard = guard
        self._phases = phases
        self._steps = [step for step in all_steps(phases) if step.host == API and step.id in chosen]
        self._has_passed = False
        self._refusal: InfraError | None = None

    def unread(self, api: Facts) -> FailedReads:
        """Returns the failed reads without which the guard cannot judge."""
        failed = dict(failed_reads(api, self._guard.probes))
        for step in self._steps:
            failed |= {probe: reason for probe, reason in unread_of(step, api).items() if is_built_in(probe)}
        return failed

    def check(self, run: GroupRun) -> None:
        """Raises InfraError if the API still does not answer, or if the guard refuses what it shows."""
        if self._refusal is not None:
            raise self._refusal
        if self._has_passed:
            return
        world = run.exchanges.world
        run.read_until_answered(self.unread, run.program.queries.api | self._guard.probes)
        chosen = frozenset(step.id for step in self._steps)
        plan = plan_steps(self._phases, world.observation, chosen=chosen)
        if closer := wanted(plan, world.observation).get(API):
            run.exchanges.observe(run.group.host, closer, api=True)
            plan = plan_steps(self._phases, world.observation, chosen=chosen)
        try:
            self._guard.check(plan, world.of(API))
        except InfraError as error:
            self._refusal = error
            raise
        self._has_passed = True
