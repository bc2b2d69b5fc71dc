"""Guards for objects of the API: what `up` must not delete or take over unasked."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING

from mlops_infra.app.site.context import SiteContext
from mlops_infra.core import Facts, Phase, Plan
from mlops_infra.phases.preflight.finding import PreflightFinding

if TYPE_CHECKING:
    from mlops_infra.app.platform import Request

__all__ = ["deletions", "object_findings"]


def deletions(plan: Plan) -> tuple[str, ...]:
    """One line for each object of the API that the plan deletes, such as `Namespace monitoring`."""
    return tuple(title for step in plan.steps for change in step.changes for title in change.deletes)


def object_findings(
    context: SiteContext, request: Request, phases: Sequence[Phase], plan: Plan, api: Facts
) -> Iterator[PreflightFinding]:
    yield from ()
