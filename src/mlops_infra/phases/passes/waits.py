"""Add-ons start together: all are applied first, and waited for afterwards."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace

from mlops_infra.core import API, Phase, Step, StepId
from mlops_infra.resources import ApiReady

__all__ = ["READY", "waits_last"]

READY = "-ready"
"""The ending of the phase that waits for an add-on."""


def waits_last(phases: Iterable[Phase]) -> tuple[Phase, ...]:
    """The phases, with each add-on's part from its first wait on as a phase of its own, `<name>-ready`, at the end.

    Steps at the API run one after the other: a wait in the middle would delay every add-on behind it.
    A phase on hosts that has such a name follows all other work of each host, which its failure would block.
    """
    first: list[Phase] = []
    waits: list[Phase] = []
    on_hosts: list[Phase] = []
    for phase in phases:
        if phase.name.endswith(READY):
            on_hosts.append(phase)
            continue
        step = phase.steps[0] if phase.steps and phase.steps[0].host == API else None
        begin = next((n for n, r in enumerate(step.resources) if isinstance(r, ApiReady)), 0) if step else 0
        if step is None or not begin:
            first.append(phase)
            continue
        first.append(replace(phase, steps=(replace(step, resources=step.resources[:begin]),)))
        rest = Step(phase.name + READY, API, step.resources[begin:], needs=frozenset({StepId(phase.name, API)}))
        waits.append(Phase(rest.phase, f"{phase.title} ready", (rest,), phase.failure))

    def last(step: Step) -> Step:
        others = {one.id for phase in first for one in phase.steps if one.host == step.host}
        # The new connection gives it a batch of its own: a failure skips the restarts of the whole batch.
        return replace(step, after=step.after | others, needs_new_connection=True)

    return (*first, *waits, *(replace(phase, steps=tuple(map(last, phase.steps))) for phase in on_hosts))
