"""The guards of a plan that was made while the API of an existing cluster did not answer, or only in part.

Such a plan must run, because it may repair the API server. Its guards judge each step at the API before that runs.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Any

from mlops_infra.core import API, Facts, Phase, Plan, Probe, Step, StepId
from mlops_infra.engine.apply import GroupRun
from mlops_infra.engine.failed_reads import FailedReads, failed_reads, is_built_in, unread_of
from mlops_infra.engine.observation import all_steps
from mlops_infra.engine.planner import plan_steps, wanted
from mlops_infra.errors import InfraError

__all__ = ["ApiGuard", "LateGuard"]


@dataclass(frozen=True, slots=True)
class ApiGuard:
    """`check` raises InfraError for a plan that must not run. Its last argument is the confirmed plan, if there is one.

    `probes`: all that it reads. `needed_for`: those without which it cannot judge a step of the phase with this name.
    """

    probes: frozenset[Probe[Any]]
    needed_for: Callable[[str], frozenset[Probe[Any]]]
    check: Callable[[Plan, Facts, Plan | None], None]


class LateGuard:
    """Judges each step once, as early as its answers allow. The steps of the API run one by one, so it has no lock."""

    def __init__(self, guard: ApiGuard, phases: Sequence[Phase], chosen: frozenset[StepId]) -> None:
        self.confirmed: Plan | None = None
        self._guard = guard
        self._phases = phases
        self._unjudged = {step.id: step for step in all_steps(phases) if step.host == API and step.id in chosen}
        self._refusal: InfraError | None = None

    def lacks_answers(self, api: Facts) -> bool:
        return bool(self._unread(self._unjudged.values(), api))

    def check(self, run: GroupRun) -> None:
        """Raises InfraError if the answers for this group are still missing, or if the guard refuses what it sees."""
        if self._refusal is not None:
            raise self._refusal
        steps = [step for step in run.group.steps if step.id in self._unjudged]
        if not steps:
            return
        world = run.exchanges.world
        unread_in = partial(self._unread, steps)
        probes = run.program.queries.api | self._guard.probes
        run.read_until_answered(unread_in, probes)
        # An API server that has just started answers in part, which some guards would refuse.
        run.read_briefly(self._guard.probes)
        if unread_in(world.of(API)):
            run.read_until_answered(unread_in, probes)
        api = world.of(API)
        readable = (step for step in self._unjudged.values() if not self._unread([step], api))
        chosen = frozenset(step.id for step in (*steps, *readable))
        plan = plan_steps(self._phases, world.observation, chosen=chosen)
        if closer := wanted(plan, world.observation).get(API):
            # These answers only take objects off the list of deletions, so without them the guard is stricter.
            run.exchanges.observe(run.group.host, closer, api=True)
            plan = plan_steps(self._phases, world.observation, chosen=chosen)
        if run.program.stopped.is_set():
            # That has cut the waits short, so the guard may lack answers.
            raise InfraError("the run was stopped before this step changed anything", remedy="Run again.")
        try:
            self._guard.check(plan, world.of(API), self.confirmed)
        except InfraError as error:
            self._refusal = error
            raise
        for step_id in chosen:
            del self._unjudged[step_id]

    def _unread(self, steps: Iterable[Step], api: Facts) -> FailedReads:
        """Returns the failed reads without which the guard cannot judge these steps."""
        failed: dict[Probe[Any], str] = {}
        for step in steps:
            failed |= failed_reads(api, self._guard.needed_for(step.phase))
            failed |= {probe: reason for probe, reason in unread_of(step, api).items() if is_built_in(probe)}
        return failed
