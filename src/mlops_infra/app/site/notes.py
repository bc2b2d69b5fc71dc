"""The warnings about cluster.yaml, as notes of a plan or a status."""

from __future__ import annotations

from collections.abc import Sequence

from mlops_infra.model.loading.problem import Problem

__all__ = ["notes_of"]

_OLD = (
    "some versions are past their end of life or lack fixes, which does no harm in the lab. "
    "`mlops-infra validate` lists them"
)


def notes_of(warnings: Sequence[Problem], *, in_lab: bool) -> tuple[str, ...]:
    """In the lab, where old versions do no harm, several warnings about them become one note."""
    others = [one.message for one in warnings if not one.path.startswith("versions")]
    if in_lab and len(warnings) - len(others) > 1:
        return (_OLD, *others)
    return tuple(one.message for one in warnings)
