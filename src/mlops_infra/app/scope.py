"""The steps of a platform that a command means."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import replace
from typing import TYPE_CHECKING

from mlops_infra.core import API, OperationState, Phase, Step, StepId, closure_of
from mlops_infra.engine.observation import Observation
from mlops_infra.engine.selection import Selection
from mlops_infra.phases.lb import phase as lb
from mlops_infra.phases.passes.waits import READY

if TYPE_CHECKING:
    from mlops_infra.app.platform import Request

__all__ = ["scope", "selected_phases", "without_hosts"]


def scope(phases: Iterable[Phase], request: Request, seen: Observation | None = None) -> Selection:
    """The steps that a command means: the named phases with their waits, and what these depend on; on the named hosts.

    `seen` tells whether the cluster is still to be made: then the load balancers in front of it are meant too.
    """
    hosts = frozenset(request.limit) or None
    if request.phases is None:
        return Selection(hosts=hosts)
    steps = {step.id: step for phase in phases for step in phase.steps}
    named = {s for s in steps if s.phase.removesuffix(READY) in request.phases and (hosts is None or s.host in hosts)}
    meant = closure_of(named, lambda step: steps[step].needs)
    if seen is not None:
        fronts = {s for s in _fronts(steps, meant, seen) if hosts is None or s.host in hosts}
        meant |= closure_of(fronts, lambda step: steps[step].needs)
    return Selection(
        hosts=hosts or frozenset({s.host for s in meant} | {API}), phases=frozenset({s.phase for s in meant})
    )


def without_hosts(silent: frozenset[str], phases: Iterable[Phase], selection: Selection) -> Selection:
    """Leaves out hosts that are switched off for maintenance, unless steps on other hosts need theirs."""
    steps = [step for phase in phases for step in phase.steps]
    silent -= {need.host for step in steps if step.host not in silent for need in step.needs}
    hosts = frozenset(step.host for step in steps) if selection.hosts is None else selection.hosts
    return replace(selection, hosts=hosts - silent) if silent else selection


def selected_phases(phases: Iterable[Phase], selection: Selection) -> tuple[Phase, ...]:
    cut = (replace(p, steps=tuple(s for s in p.steps if selection.takes(s.id))) for p in phases)
    return tuple(p for p in cut if p.steps)


def _fronts(steps: Mapping[StepId, Step], meant: Iterable[StepId], seen: Observation) -> Iterator[StepId]:
    """Load balancers that an operation still to be run waits for: `kubeadm init` itself calls the endpoint."""
    for step in (steps[s] for s in meant):
        statuses = (o.status(seen.of(step.host)) for o in step.operations if step.host in seen.facts)
        if any(s.state in (OperationState.PENDING, OperationState.UNKNOWN) for s in statuses):
            yield from (s for s in step.after if s.phase == lb.NAME)
