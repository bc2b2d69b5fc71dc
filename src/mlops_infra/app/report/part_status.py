"""`status PART`, for a part without a status of its own: its workloads, and whether it matches cluster.yaml."""

from __future__ import annotations

from dataclasses import dataclass, replace
from typing import Any

from mlops_infra.app.platform import Platform
from mlops_infra.app.report.overview import Overview, overview_of, overview_shape
from mlops_infra.app.scope import scope
from mlops_infra.model.cluster import Cluster
from mlops_infra.phases.addon.registry import addons

__all__ = ["PartStatus", "part_shape", "part_status"]


@dataclass(frozen=True, slots=True)
class PartStatus:
    """The state of one part. `changes` counts what `up --only` would do; None if that is unknown.

    The findings of `overview` are those of the whole platform, because the cause of a fault is often in another part.
    """

    name: str
    overview: Overview
    is_on: bool
    changes: int | None


def part_status(platform: Platform, name: str, phases: frozenset[str]) -> PartStatus:
    """Observes the platform once. Changes nothing."""
    whole = overview_of(platform)
    lines = {part: its for part, its in whole.lines.items() if part == name}
    overview = replace(whole, addons=tuple(one for one in whole.addons if one.part == name), lines=lines)
    is_on = _is_on(platform.cluster, name)
    if whole.plan is None or whole.plan.problems or not any(one.known for one in whole.addons):
        return PartStatus(name, overview, is_on, None)
    selection = scope(whole.phases, replace(platform.request, phases=phases))
    steps = (step for step in whole.plan.steps if selection.takes(step.id))
    return PartStatus(name, overview, is_on, sum(len(step.changes) + len(step.operations) for step in steps))


def _is_on(cluster: Cluster, name: str) -> bool:
    return {"addons": bool(cluster.addons), **{addon.name: addon.is_on(cluster) for addon in addons()}}.get(name, True)


def part_shape(found: PartStatus) -> dict[str, Any]:
    """As in docs/reference/json.md."""
    whole = overview_shape(found.overview)
    fields = [key for lines in found.overview.lines.values() for key in lines.fields]
    own = {"hosts": ["updates"], "backup": ["backup"]}.get(found.name, fields)
    kept = {key: whole[key] for key in ("addons", *own, "findings")}
    return {"part": found.name, "enabled": found.is_on, "changes": found.changes, **kept}
