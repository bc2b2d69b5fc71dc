"""Adds the removal of files that no phase declares any more to the phases of an installation."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace

from mlops_infra.core import API, Phase, Resource, Step
from mlops_infra.resources import Removals, claimed_paths

__all__ = ["with_removals"]


def with_removals(phases: Iterable[Phase]) -> tuple[Phase, ...]:
    """`phases` must be all phases of the platform: what they do not declare is removed from the hosts.

    The first step of each host does it, because a leftover file can stop the others: apt refuses two keys for one
    repository.
    """
    phases = tuple(phases)
    declared: dict[str, list[Resource]] = {}
    for step in (step for phase in phases for step in phase.steps if step.host != API):
        declared.setdefault(step.host, []).extend(step.resources)

    def extended(step: Step) -> Step:
        found = declared.pop(step.host, None)
        return step if found is None else replace(step, resources=(Removals(claimed_paths(found)), *step.resources))

    return tuple(replace(phase, steps=tuple(extended(step) for step in phase.steps)) for phase in phases)
