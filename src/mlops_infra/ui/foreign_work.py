"""The containers and GPU processes that do not belong to the platform, as text."""

from __future__ import annotations

from collections.abc import Iterable

from mlops_infra.core.foreign_work import ForeignWork
from mlops_infra.terminal.console import Style, one_line

__all__ = ["foreign_work_lines"]

_SHOWN = 3
_HOSTS_SHOWN = 6


def foreign_work_lines(found: Iterable[ForeignWork] | None, style: Style) -> list[str]:
    """Some of each kind for the first hosts, and the number of the others."""
    works = list(found or ())
    if not works:
        return []
    lines = [style.note("work that does not belong to the platform:")]
    for work in works[:_HOSTS_SHOWN]:
        names = [*_some(work.containers, "containers"), *_some(work.gpu_processes, "GPU processes")]
        names += (style.warn(f"unknown: its {what} could not be listed") for what in work.unknown)
        lines += (f"  {work.host}: {one_line(name)}" for name in names)
    if len(works) > _HOSTS_SHOWN:
        lines.append(f"  and more on {' '.join(work.host for work in works[_HOSTS_SHOWN:])} (--json lists all)")
    return lines


def _some(items: Iterable[object], noun: str) -> list[str]:
    names = [str(item) for item in items]
    if len(names) <= _SHOWN + 1:
        return names
    return [*names[:_SHOWN], f"and {len(names) - _SHOWN} more {noun} (--json lists all)"]
