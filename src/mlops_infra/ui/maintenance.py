"""A node that leaves service for maintenance, or returns, as text and as JSON."""

from __future__ import annotations

from typing import Any

from mlops_infra.app.json_shapes import results_shape
from mlops_infra.app.nodes.maintenance import Maintained, MaintenancePlan
from mlops_infra.engine.plan_json import plan_to_dict
from mlops_infra.errors import ExitCode
from mlops_infra.terminal.console import Style
from mlops_infra.ui.output import Output
from mlops_infra.ui.plan import plan_text
from mlops_infra.ui.report import results_text, unfinished_text
from mlops_infra.ui.terminal import View, as_text

__all__ = ["maintained_shape", "maintenance_views"]


def maintenance_views() -> dict[type, View]:
    def planned(out: Output, plan: MaintenancePlan) -> None:
        out.text(plan_text(plan.proposal.plan, out.style, all_lines=out.verbose > 0))

    return {MaintenancePlan: planned, Maintained: as_text(_maintained_text)}


def _maintained_text(done: Maintained, style: Style) -> str:
    runs = [done.run, *([done.returned] if done.returned else [])]
    lines = [results_text(run.results, style) for run in runs]
    if done.exit_code is not ExitCode.DONE:
        again = "on" if done.returned or not done.is_out else "off"
        lines.append(unfinished_text(done.exit_code, f"`hosts maintenance {again} {done.name}`"))
    elif done.is_out:
        since = f" since {done.since}" if done.since else ""
        lines.append(
            style.good(f"{done.name} is in maintenance{since}")
            + f": you can switch it off. Afterwards: mlops-infra hosts maintenance off {done.name}"
        )
    else:
        lines.append(style.good(f"{done.name} is in service"))
    return "\n".join(filter(None, lines))


def maintained_shape(done: Maintained) -> dict[str, Any]:
    """The object of docs/reference/json.md."""
    return {
        "exit_code": int(done.exit_code),
        "node": done.name,
        "maintenance": done.is_out,
        "plan": plan_to_dict(done.run.plan),
        "results": results_shape((*done.run.results, *(done.returned.results if done.returned else ()))),
    }
