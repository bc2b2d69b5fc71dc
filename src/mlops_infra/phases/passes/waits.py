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
    """
    first: list[Phase] = []
    waits: list[Phase] = []
    for phase in phases:
        step = phase.steps[0] if phase.steps and phase.steps[0].host == API else None
        begin = next((n for n, r in enumerate(step.resources) if isinstance(r, ApiReady)), 0) if step else 0
        if step is None or not begin:
            first.append(phase)
            continue
        first.append(replace(phase, steps=(replace(step, resources=step.resources[:begin]),)))
        rest = Step(phase.name + READY, API, step.resources[begin:], needs=frozenset({StepId(phase.name, API)}))
        waits.append(Phase(rest.phase, f"{phase.title} ready", (rest,), phase.failure))
    return (*first, *waits)
