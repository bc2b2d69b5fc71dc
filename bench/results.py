"""Writes results to bench/results/NAME.md. docs/explanation/performance.md has their main figures."""

from __future__ import annotations

import time
from collections.abc import Callable, Mapping
from pathlib import Path

from common import machine

__all__ = ["Part", "measured", "publish"]

Part = tuple[list[str], bool]
"""The lines of a result, and whether its figures are within their bounds."""

_RESULTS = Path(__file__).parent / "results"


def measured(parts: Mapping[str, Callable[[], Part]]) -> tuple[list[str], list[str]]:
    """Runs all parts; returns their lines, and the names of those that missed their bound. An error of one part is
    reported in the lines, and the others still run."""
    lines: list[str] = []
    missed = []
    for name, part in parts.items():
        print(f"-- {name} ({time.strftime('%H:%M:%S')})", flush=True)
        try:
            found, reached = part()
        except (Exception, SystemExit) as problem:
            found, reached = [f"NOT MEASURED, {name}: {type(problem).__name__}: {str(problem)[-600:]}"], False
        lines += [*found, ""] if found else []
        missed += [] if reached else [name]
    return lines, missed


def publish(name: str, title: str, lines: list[str]) -> None:
    """Prints and writes a result, with the machine, the date and the load of the machine."""
    load = " ".join(Path("/proc/loadavg").read_text().split()[:3])
    header = f"{machine()}; {time.strftime('%Y-%m-%d', time.gmtime())}; load averages at the end {load}"
    text = "\n".join([f"### {title}", "", header, "", *lines]).rstrip() + "\n"
    print(text)
    _RESULTS.mkdir(exist_ok=True)
    (_RESULTS / f"{name}.md").write_text(text)
