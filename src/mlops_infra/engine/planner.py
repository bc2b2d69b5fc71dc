"""Computes the plan from facts, without I/O."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from functools import cache
from typing import Any

from mlops_infra.core import (
    API,
    Change,
    Facts,
    HostProblem,
    Operation,
    OperationState,
    OperationStatus,
    Phase,
    Plan,
    PlannedOperation,
    PlannedStep,
    Probe,
    Step,
    StepId,
)
from mlops_infra.engine.observation import Observation

__all__ = ["StepView", "broken_steps", "drift_text", "is_settled", "plan_steps", "view", "wanted"]


@dataclass(frozen=True, slots=True)
class StepView:
    """The changes that one step would make, and the states of its operations."""

    changes: tuple[Change, ...]
    statuses: tuple[tuple[Operation, OperationStatus], ...]

    @property
    def broken(self) -> tuple[Operation, OperationStatus] | None:
        """The first incomplete operation, if any."""
        for operation, status in self.statuses:
            if status.state is OperationState.BROKEN:
                return operation, status
        return None

    @property
    def settled(self) -> bool:
        """Whether the step has nothing to change and nothing to run."""
        return not self.changes and all(s.state is OperationState.DONE for _, s in self.statuses)


def view(step: Step, facts: Facts) -> StepView:
    """Compute the changes and the states of operations of a step."""
    changes = tuple(change for r in step.resources if (change := r.diff(facts)) is not None)
    return StepView(changes, tuple((o, o.status(facts)) for o in step.operations))


def is_settled(step: Step, facts: Facts) -> bool:
    return view(step, facts).settled


def plan_steps(
    phases: Iterable[Phase],
    observation: Observation,
    *,
    cluster: str = "",
    chosen: frozenset[StepId] | None = None,
    notes: tuple[str, ...] = (),
) -> Plan:
    """What a run over `phases` would do, according to `observation`. `chosen` limits it to those steps.

    A host that could not be observed has a problem in the plan, and no steps. An incomplete operation is a problem too,
    and the later steps of its host are left out, because their changes cannot be predicted.
    """
    phases = tuple(phases)
    incomplete = broken_steps(phases, observation, chosen=chosen)
    problems = (*observation.problems, *incomplete.values())
    stopped = {problem.host for problem in observation.problems}
    facts_of = cache(observation.of)  # a host has many steps
    planned: list[PlannedStep] = []
    for phase in phases:
        for step in phase.steps:
            if step.id in incomplete:
                stopped.add(step.host)
            if (chosen is not None and step.id not in chosen) or step.host in stopped:
                continue
            found = view(step, facts_of(step.host))
            operations = tuple(_planned(o, s, step) for o, s in found.statuses if s.state is not OperationState.DONE)
            if found.changes or operations:
                planned.append(PlannedStep(step.id, found.changes, operations))
    return Plan(cluster, tuple(planned), problems, notes)


def broken_steps(
    phases: Iterable[Phase], observation: Observation, *, chosen: frozenset[StepId] | None = None
) -> Mapping[StepId, HostProblem]:
    """The first step with an incomplete operation on each host, and the remedy."""
    skipped = {problem.host for problem in observation.problems}
    found: dict[StepId, HostProblem] = {}
    for phase in phases:
        for step in phase.steps:
            if (chosen is not None and step.id not in chosen) or step.host in skipped:
                continue
            if step.operations and (broken := view(step, observation.of(step.host)).broken) is not None:
                found[step.id] = _broken_problem(step.host, *broken)
                skipped.add(step.host)
    return found


def wanted(plan: Plan, observation: Observation) -> Mapping[str, frozenset[Probe[Any]]]:
    """The probes, by host, that would improve the diffs of the plan and that were not queried yet."""
    by_host: dict[str, set[Probe[Any]]] = {}
    for step in plan.steps:
        facts = observation.of(step.id.host)
        for change in step.changes:
            fresh = {p for p in change.wants if p not in facts}
            if fresh:
                by_host.setdefault(step.id.host, set()).update(fresh)
    return {host: frozenset(probes) for host, probes in by_host.items()}


def drift_text(changes: Iterable[Change]) -> str:
    """The remaining differences as text: title, reason and diff of each."""
    lines = []
    for change in changes:
        lines.append(f"{change.title}: {change.reason}")
        lines.extend(f"    {line}" for line in change.diff.splitlines())
    return "\n".join(lines)


def _planned(operation: Operation, status: OperationStatus, step: Step) -> PlannedOperation:
    reason = status.reason
    if status.state is OperationState.UNKNOWN:
        reason = f"known after {_known_after(step)}" + (f" ({reason})" if reason else "")
    return PlannedOperation(operation.id, operation.title, reason, operation.disruptive)


def _known_after(step: Step) -> str:
    first = sorted(step.needs | step.after)
    return ", ".join(f"{s.phase} on {'the API' if s.host == API else s.host}" for s in first) or "it is tried"


def _broken_problem(host: str, operation: Operation, status: OperationStatus) -> HostProblem:
    return HostProblem(
        host, status.brief or f"{operation.title}: incomplete", cause=status.reason, remedy=status.remedy
    )
