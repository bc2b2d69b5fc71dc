"""Log lines and events as text."""

from __future__ import annotations

from collections.abc import Iterable
from datetime import datetime
from typing import Any

from mlops_infra.app.logs.from_hosts import Line, is_part
from mlops_infra.app.report.events import EventGroup
from mlops_infra.common.durations import age_text
from mlops_infra.common.text import some_of
from mlops_infra.terminal.console import Style, joined, lines_of

__all__ = ["events_text", "line_text", "lines_shape", "no_lines_text"]

_OBJECTS = 3


def line_text(line: Line, style: Style) -> str:
    at = f"{line.at:%m-%d %H:%M:%S}" if line.at else " " * 14
    text = line.text.rstrip("\r")  # a program with a terminal ends its lines with CR LF
    return f"{style.dim(at)} {style.note(line.host)} {style.dim(line.source)} {text}"


def no_lines_text(target: str, since: str, search: str = "") -> str:
    span = f" in the last {since}" if since else ""
    if search:
        return f"no log lines with `{search}`{span}"
    if is_part(target):
        return f"no log lines of {target}{span}"
    return f"no log{span} of a pod whose name starts with {target} (`kubectl get pods -A` names them)"


def lines_shape(lines: Iterable[Line]) -> dict[str, Any]:
    return {
        "lines": [
            {"host": x.host, "at": x.at.isoformat() if x.at else None, "source": x.source, "text": x.text}
            for x in lines
        ]
    }


def events_text(found: Iterable[EventGroup], now: datetime | None, style: Style) -> str:
    """A line per cause: age, reason, count, objects; the message is below.

    Without `now` the time (UTC) replaces the age, for lines that stay on the screen.
    """
    lines = []
    for one in found:
        where = some_of(one.objects, _OBJECTS)
        mark = style.warn if one.warning else style.strong
        times = f" ×{one.count}" if one.count > 1 else ""
        when = f"{age_text((now - one.last).total_seconds(), compact=True)} ago" if now else f"{one.last:%H:%M:%S}"
        lines.append(f"{when:>8}  {mark(one.reason)}{times}  {where}")
        lines += [style.dim(f"          {text}") for text in lines_of(one.message)[:3]]
    return joined(lines) or "No events."
