"""Text and JSON of copies and of retention."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from mlops_infra.app.backup.copies import CopyResult
from mlops_infra.app.backup.prune import Pruned, Retention
from mlops_infra.app.backup.store import Stored
from mlops_infra.common.sizes import size_text
from mlops_infra.errors import InfraError
from mlops_infra.terminal.console import Style
from mlops_infra.terminal.errors import error_shape

__all__ = [
    "copies_shape",
    "copies_text",
    "copy_results_shape",
    "copy_results_text",
    "pruned_shape",
    "pruned_text",
    "retention_text",
]


def copy_results_text(results: Sequence[CopyResult], style: Style) -> str:
    return "\n".join(
        f"copied     {one.place}" if one.problem is None else _failure(one.place, one.problem, style) for one in results
    )


def _failure(place: str, problem: InfraError, style: Style) -> str:
    lines = [f"{style.bad('no copy:')}  {place}: {problem.brief}"]
    lines += [f"           {line}" for line in (problem.details, problem.cause, problem.remedy) if line]
    return "\n".join(lines)


def copy_results_shape(results: Sequence[CopyResult]) -> list[dict[str, Any]]:
    return [{"place": one.place, **(error_shape(one.problem) if one.problem else {})} for one in results]


def copies_text(found: Mapping[str, tuple[Stored, ...] | InfraError], style: Style) -> str:
    """The bundles at each copy destination, newest first."""
    lines = []
    for place, bundles in found.items():
        if isinstance(bundles, InfraError):
            lines.append(_failure(place, bundles, style))
            continue
        lines.append(style.strong(f"{place}: {len(bundles)} bundles"))
        lines += [f"  {one.path.name}  {size_text(one.size)}" for one in bundles]
    return "\n".join(lines) or "cluster.yaml has no copy destination (backup.copies)."


def copies_shape(found: Mapping[str, tuple[Stored, ...] | InfraError]) -> dict[str, Any]:
    return {
        "places": [
            {"place": place, **error_shape(bundles)}
            if isinstance(bundles, InfraError)
            else {"place": place, "bundles": [{"name": s.path.name, "size": s.size} for s in bundles]}
            for place, bundles in found.items()
        ]
    }


def retention_text(planned: Retention, style: Style) -> str:
    lines = [f"verified   {planned.good.path.name}: it stays everywhere"]
    for one in planned.places:
        if one.problem is not None:
            lines.append(_failure(one.place, one.problem, style))
            continue
        lines.append(f"{style.strong(one.place)}: {len(one.removed)} to remove, {one.kept} stay")
        lines += [f"  {stored.path.name}" for stored in one.removed]
        lines += [f"  {style.note('note:')} {note}" for note in one.notes]
    return "\n".join(lines)


def pruned_shape(done: Pruned) -> dict[str, Any]:
    return {
        "good": done.planned.good.path.name,
        "places": [
            {
                "place": one.place,
                "removed": [s.path.name for s in one.removed],
                "kept": one.kept,
                **({"notes": list(one.notes)} if one.notes else {}),
                **(error_shape(one.problem) if one.problem else {}),
            }
            for one in done.places
        ],
    }


def pruned_text(done: Pruned, style: Style) -> str:
    """The plan, if nothing was to be removed and so no plan was shown; else the destinations that failed."""
    if not done.planned.removes:
        return retention_text(done.planned, style)
    known = [one.problem for one in done.planned.places]
    failed = [(one.place, one.problem) for one in done.places if one.problem and one.problem not in known]
    return "\n".join(_failure(place, problem, style) for place, problem in failed)
