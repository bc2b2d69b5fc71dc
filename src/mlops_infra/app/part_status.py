"""`status PART`, for a part without a status of its own: its workloads, and whether it matches cluster.yaml."""

from __future__ import annotations

from dataclasses import dataclass, replace
from typing import Any

from mlops_infra.app.overview import Overview, overview_of, overview_shape
from mlops_infra.app.platform import Platform
from mlops_infra.app.scope import part_of

__all__ = ["PartStatus", "part_shape", "part_status"]


@dataclass(frozen=True, slots=True)
class PartStatus:
    """The state of one part. `changes` counts what `up` would do in its phases; None if that is unknown.

    The findings of `overview` are those of the whole platform, because the cause of a fault is often in another part.
    """

    name: str
    overview: Overview
    changes: int | None


def part_status(platform: Platform, name: str, phases: frozenset[str]) -> PartStatus:
    """Observes the platform once. Changes nothing."""
    whole = overview_of(platform)
    lines = {part: its for part, its in whole.lines.items() if part == name}
    overview = replace(whole, addons=tuple(one for one in whole.addons if one.part == name), lines=lines)
    if whole.plan is None or whole.plan.problems or not any(one.known for one in whole.addons):
        return PartStatus(name, overview, None)
    steps = (step for step in whole.plan.steps if part_of(step.id) in phases)
    return PartStatus(name, overview, sum(len(step.changes) + len(step.operations) for step in steps))


def part_shape(found: PartStatus) -> dict[str, Any]:
    """As in docs/reference/json.md."""
    whole = overview_shape(found.overview)
    kept = {key: whole[key] for key in ("addons", *found.overview.lines, "findings")}
    return {"part": found.name, "changes": found.changes, **kept}
