"""A run as a timeline: text for the terminal, and one HTML page that works offline."""

from __future__ import annotations

from collections.abc import Sequence
from html import escape
from itertools import groupby

from mlops_infra.app.site.runs import PastRun
from mlops_infra.app.site.timeline import Span
from mlops_infra.common.durations import duration_text
from mlops_infra.terminal.console import Style, columns

__all__ = ["longest_text", "timeline_page", "timeline_text"]

_BAR = 40
"""The width of the bars in characters."""
_PARTS = " ▏▎▍▌▋▊▉█"
_SHORT = 0.005
"""Spans below this share of the run are only counted."""
_COLOURS = {"ok": "good", "failed": "bad", "open": "warn"}


def longest_text(spans: Sequence[Span], count: int = 3) -> str:
    """The longest spans in one line; empty without spans."""
    longest = sorted(spans, key=lambda span: -span.seconds)[:count]
    return ", ".join(f"{_named(span)} {duration_text(span.seconds)}" for span in longest)


def _named(span: Span) -> str:
    """Titles of joins name their host."""
    return span.title if span.host in span.title else f"{span.title} on {span.host}"


def timeline_text(spans: Sequence[Span], style: Style) -> str:
    """One line per span, with a bar on a common axis."""
    if not spans:
        return "The run changed nothing."
    whole = max(span.end for span in spans) or 1.0
    shown = [span for span in spans if span.seconds >= whole * _SHORT]
    rows = [("HOST", "WORK", "START", "TIME", f"0{duration_text(whole):>{_BAR - 1}}")]
    rows += [
        (
            span.host,
            span.title if span.state == "ok" else f"{span.title} ({span.state})",
            duration_text(span.start),
            duration_text(span.seconds),
            getattr(style, _COLOURS[span.state])(_bar(span, whole)),
        )
        for span in shown
    ]
    heading, *lines = columns(rows)
    rest = [f"not shown: {short} shorter"] if (short := len(spans) - len(shown)) else []
    return "\n".join([style.dim(heading), *lines, *rest])


def _bar(span: Span, whole: float) -> str:
    """Whole characters before the start, then the length in eighths of a character."""
    first = min(int(span.start / whole * _BAR), _BAR - 1)
    full, part = divmod(max(1, round(span.seconds / whole * _BAR * 8)), 8)
    return " " * first + _PARTS[8] * full + _PARTS[part].strip()


_PAGE = """<!doctype html>
<html lang="en"><head><meta charset="utf-8">
<meta name="viewport" content="width=device-width">
<meta http-equiv="Content-Security-Policy" content="default-src 'none'; style-src 'unsafe-inline'">
<title>{title}</title>
<style>
:root {{ color-scheme: light dark }}
body {{ font: 14px/1.4 system-ui, sans-serif; max-width: 80em; margin: 2em auto; padding: 0 1em }}
h2 {{ font-size: 1em; margin: 1.2em 0 .3em }}
.row {{ display: grid; grid-template-columns: minmax(10em, 20em) 6em 1fr; gap: .8em; align-items: center }}
.row:hover {{ background: #8882 }}
.time {{ text-align: right; font-variant-numeric: tabular-nums; opacity: .7 }}
.line {{ position: relative; height: 1em; background: #8881 }}
.line i {{ position: absolute; top: 0; bottom: 0; min-width: 2px; background: #2a7 }}
.line .failed {{ background: #c33 }}
.line .open {{ background: #d90 }}
</style></head><body>
<h1>{title}</h1>
<p>{outcome}, {whole}. Bars: green done, red failed, orange without an end.</p>
"""


def timeline_page(run: PastRun, spans: Sequence[Span]) -> str:
    """The spans by host, in one HTML file without links to other files."""
    whole = max((span.end for span in spans), default=0.0) or 1.0
    title = f"Run {run.id}"
    parts = [_PAGE.format(title=escape(title), outcome=escape(run.outcome.capitalize()), whole=duration_text(whole))]
    for host, of_host in groupby(sorted(spans, key=lambda span: (span.host, span.start)), lambda span: span.host):
        parts.append(f"<h2>{escape(host)}</h2>")
        parts += [_row(span, whole) for span in of_host]
    return "\n".join([*parts, "</body></html>", ""])


def _row(span: Span, whole: float) -> str:
    left, wide = span.start / whole * 100, span.seconds / whole * 100
    when = f"from {duration_text(span.start)} to {duration_text(span.end)}"
    return (
        f'<div class="row" title="{when}"><span>{escape(span.title)}</span>'
        f'<span class="time">{duration_text(span.seconds)}</span>'
        f'<span class="line"><i class="{span.state}" style="left:{left:.2f}%;width:{wide:.2f}%"></i></span></div>'
    )
