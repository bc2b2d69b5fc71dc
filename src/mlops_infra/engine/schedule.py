"""Decides which steps may run now, without threads, clock or I/O."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from graphlib import CycleError, TopologicalSorter
from math import floor

from mlops_infra.core import API, HostProblem, Outcome, Phase, Step, StepId, StepResult
from mlops_infra.engine.result import GOOD
from mlops_infra.engine.rollout import RolloutOrder

__all__ = ["Schedule", "may_fail"]

_COUNTED = frozenset({Outcome.FAILED, Outcome.IN_DOUBT})


def may_fail(share: float, hosts: int) -> int:
    """How many of `hosts` may fail: `share`, rounded down."""
    return floor(share * hosts + 1e-9)


class Schedule:
    """The steps of a run, and what they wait for.

    `settled` tells, by the latest facts, whether a step has nothing left to do: such a step is never blocked, and its
    operations do not end a group. Steps of one host never run in parallel. Consecutive steps of a host that may all run
    form one group, which becomes one exchange; a step with operations to run ends its group. Steps of the API start
    one by one, in the order of their phases, because they share a master; a failed one does not stop the others.
    """

    def __init__(
        self,
        phases: Iterable[Phase],
        *,
        chosen: frozenset[StepId] | None = None,
        settled: Callable[[Step], bool],
        disruptive: frozenset[StepId] = frozenset(),
    ) -> None:
        self._phases = {phase.name: phase for phase in phases}
        steps = [step for phase in self._phases.values() for step in phase.steps]
        _check_graph(steps)
        self._steps: dict[StepId, Step] = {s.id: s for s in steps if chosen is None or s.id in chosen}
        self._pending: dict[StepId, Step] = dict(self._steps)
        self._running: set[StepId] = set()
        self._settled = settled
        self._rollouts = {
            name: RolloutOrder(phase, disruptive & frozenset(self._steps)) for name, phase in self._phases.items()
        }
        self.results: dict[StepId, StepResult] = {}

    @property
    def done(self) -> bool:
        return not self._pending and not self._running

    @property
    def running(self) -> frozenset[StepId]:
        return frozenset(self._running)

    def ordered_results(self) -> tuple[StepResult, ...]:
        return tuple(self.results[s] for s in self._steps if s in self.results)

    def pending_on(self, host: str) -> tuple[Step, ...]:
        """The steps of a host that have not ended, including running ones."""
        return tuple(s for s in self._steps.values() if s.host == host and s.id not in self.results)

    def follows_operation(self, step: Step) -> bool:
        """Whether a step that this one waits for has run an operation, such as a join."""
        ended = (step.needs | step.after) & self.results.keys()
        return any(one.id in self.results[s].changed for s in ended for one in self._steps[s].operations)

    def give_up(self, hosts: Mapping[str, HostProblem]) -> None:
        """End the steps of hosts that could not be observed."""
        for step in list(self._pending.values()):
            problem = hosts.get(step.host)
            if problem is not None:
                self._end(_problem_result(step, Outcome.UNREACHABLE, problem))

    def broken(self, steps: Mapping[StepId, HostProblem]) -> None:
        """End steps with an incomplete operation. The following steps of their hosts are blocked."""
        for step in list(self._pending.values()):
            if (problem := steps.get(step.id)) is not None:
                self._end(_problem_result(step, Outcome.FAILED, problem))

    def stop(self, why: str) -> None:
        """Cancel all steps that have not started. Running ones end normally."""
        for step in list(self._pending.values()):
            self._end(StepResult(step.id, Outcome.CANCELLED, brief=why))

    def ready(self) -> list[tuple[Step, ...]]:
        """The groups that may start now, at most one per host. They count as running from now on."""
        self._sweep()
        groups: dict[str, list[Step]] = {}
        closed = {s.host for s in self._running}
        for step in list(self._pending.values()):
            if step.host in closed:
                continue
            group = groups.get(step.host, [])
            if group and step.needs_new_connection and not self._settled(step):
                closed.add(step.host)  # the steps before it must have ended
                continue
            if self._free(step, frozenset(s.id for s in group)):
                groups.setdefault(step.host, []).append(step)
                if step.host == API or (step.operations and not self._settled(step)):
                    closed.add(step.host)
        for group in groups.values():
            for step in group:
                del self._pending[step.id]
                self._running.add(step.id)
        return [tuple(group) for group in groups.values()]

    def finish(self, results: Iterable[StepResult]) -> None:
        for result in results:
            self._running.discard(result.id)
            self._end(result)

    # ------------------------------------------------------------------------------------------------------------

    def _end(self, result: StepResult) -> None:
        self._pending.pop(result.id, None)
        self.results[result.id] = result

    def _free(self, step: Step, group: frozenset[StepId]) -> bool:
        """Whether all `needs` have succeeded and all `after` have ended. Steps outside this run were checked before."""
        if not self._rollouts[step.phase].has_turn(step.id, self.results) and not self._settled(step):
            return False
        for need in step.needs:
            if need in self._steps and need not in group and not self._went_well(need):
                return self._ended_all(step.needs - group) and self._settled(step)
        return all(s in group or s not in self._steps or s in self.results for s in step.after)

    def _went_well(self, step: StepId) -> bool:
        return step in self.results and self.results[step].outcome in GOOD

    def _ended_all(self, steps: Iterable[StepId]) -> bool:
        return all(s in self.results for s in steps if s in self._steps)

    def _sweep(self) -> None:
        """End steps that can no longer run, until nothing changes."""
        changed = True
        while changed:
            changed = False
            for step in list(self._pending.values()):
                result = self._blocked_result(step)
                if result is not None:
                    self._end(result)
                    changed = True

    def _blocked_result(self, step: Step) -> StepResult | None:
        """The result of a step that can no longer run; None if it still can."""
        failed_need = next((n for n in sorted(step.needs) if n in self.results and not self._went_well(n)), None)
        failed_here = None if step.host == API else self._first_failure_on(step.host)
        failed = failed_need or failed_here
        over = self._over_budget(step.phase)
        stopped = self._rollouts[step.phase].failure_before(step.id, self.results)
        if failed is None and over is None and stopped is None:
            return None
        if self._settled(step):
            return StepResult(step.id, Outcome.OK)
        if failed is not None:
            where, first = "the API" if failed.host == API else failed.host, self.results[failed]
            # Of a chain, each step names the failure at its beginning.
            blocked = first.outcome is Outcome.BLOCKED
            brief = first.brief if blocked else f"{failed.phase} on {where}: {first.outcome}"
            return StepResult(step.id, Outcome.BLOCKED, brief=brief)
        if stopped is not None:
            brief = f"{step.phase}: the rollout stopped, {stopped.host} {self.results[stopped].outcome}"
            return StepResult(step.id, Outcome.SKIPPED, brief=brief)
        return StepResult(step.id, Outcome.SKIPPED, brief=f"{step.phase}: too many hosts failed ({over})")

    def _first_failure_on(self, host: str) -> StepId | None:
        bad = _COUNTED | {Outcome.UNREACHABLE}
        return next((s for s, r in self.results.items() if s.host == host and r.outcome in bad), None)

    def _over_budget(self, phase: str) -> str | None:
        named = self._phases[phase]
        ids = [s.id for s in named.steps if s.id in self._steps]
        failed = sum(1 for s in ids if s in self.results and self.results[s].outcome in _COUNTED)
        allowed = may_fail(named.failure.tolerated_share, len(ids))
        return f"{failed} of {len(ids)}, {allowed} allowed" if failed > allowed else None


def _problem_result(step: Step, outcome: Outcome, problem: HostProblem) -> StepResult:
    return StepResult(step.id, outcome, brief=problem.brief, cause=problem.cause, remedy=problem.remedy)


def _check_graph(steps: list[Step]) -> None:
    """Raises ValueError if steps wait for a step that does not exist, or for each other: a bug in a phase."""
    ids = {step.id for step in steps}
    if len(ids) != len(steps):
        raise ValueError("two steps have the same phase and host")
    sorter: TopologicalSorter[StepId] = TopologicalSorter()
    for step in steps:
        missing = (step.needs | step.after) - ids
        if missing:
            raise ValueError(f"{step.id} waits for steps that do not exist: {sorted(missing)}")
        sorter.add(step.id, *step.needs, *step.after)
    try:
        sorter.prepare()
    except CycleError as error:
        raise ValueError(f"steps wait for each other: {error.args[1]}") from error
