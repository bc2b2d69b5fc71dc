"""What `mlops wait` and `mlops ps ID` print."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import asdict
from itertools import islice

from mlops_infra.client.cli.screen import Screen, table_text
from mlops_infra.client.runs.reports import LONGEST_LINE, Report, for_json
from mlops_infra.client.runs.runs import Run
from mlops_infra.common.json_types import Json

MOST_METRICS = 20
"""`mlops wait` shows no more of a run."""
_LONGEST_CELL = 60
_LONGEST_REASON = 1000


def show_comparison(screen: Screen, reports: Sequence[Report]) -> None:
    """Shows a column for each run. Of several runs, `*` marks the parameters that differ."""
    rows = [["ID", *(report.run.id for report in reports)]]
    for title in ("name", "person", "state", "submitted", "command"):
        cells = [_state(report.run) if title == "state" else getattr(report.run, title) for report in reports]
        if any(cells):
            rows.append([title, *cells])
    for name in sorted({name for report in reports for name in report.parameters}):
        values = [report.parameters.get(name, "") for report in reports]
        rows.append([f"parameter {name}{' *' if len(set(values)) > 1 else ''}", *values])
    for name in sorted({name for report in reports for name in report.metrics}):
        rows.append([f"metric {name}", *(f"{one.metrics[name]:.6g}" if name in one.metrics else "" for one in reports)])
    if len(reports) > 1:
        rows = [[_cut(cell, _LONGEST_CELL) for cell in row] for row in rows]
    lines = [table_text(rows)]
    for run in (report.run for report in reports if report.run.reason):
        lines.append(f"{run.id}: {run.reason.splitlines()[0]} {run.remedy}".rstrip())
    screen.answer({"runs": list(map(_shape, reports))}, "\n".join(lines))


def show_outcomes(screen: Screen, reports: Sequence[Report], logs: Sequence[list[str]], *, timed_out: bool) -> None:
    """Shows a few kB for each run, whatever it has logged."""
    shapes = []
    parts = []
    for report, log in zip(reports, logs, strict=True):
        run = report.run
        metrics = dict(islice(report.metrics.items(), MOST_METRICS))
        shape = _shape(Report(run, {}, metrics)) | {"more_metrics": len(report.metrics) - len(metrics), "log": log}
        shape |= {"reason": _cut(run.reason, _LONGEST_REASON), "command": _cut(run.command, LONGEST_LINE)}
        del shape["parameters"]
        shapes.append(shape)
        lines = [f"{' '.join(filter(None, (run.id, run.name)))}: {_state(run)}"]
        if run.reason:
            lines.append(f"cause: {shape['reason']}")
        if run.remedy:
            lines.append(f"try: {run.remedy}")
        if metrics:
            lines.append("metrics: " + ", ".join(f"{name}={value:.6g}" for name, value in metrics.items()))
        if shape["more_metrics"]:
            lines.append(f"`mlops ps {run.id}` shows {shape['more_metrics']} more.")
        if log:
            lines += ("the log's end:", *(f"| {line}" for line in log))
        parts.append("\n".join(lines))
    screen.answer({"timed_out": timed_out, "runs": shapes}, "\n\n".join(parts))


def _shape(report: Report) -> Json:
    return asdict(report.run) | {"parameters": report.parameters, "metrics": for_json(report.metrics)}


def _state(run: Run) -> str:
    return f"failed with exit code {run.exit_code}" if run.state == "failed" and run.exit_code else run.state


def _cut(text: str, most: int) -> str:
    return text if len(text) <= most else f"{text[: most - 1]}…"
