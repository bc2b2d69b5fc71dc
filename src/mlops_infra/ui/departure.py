"""How a node leaves the cluster, as text and as JSON."""

from __future__ import annotations

from typing import Any

from mlops_infra.app.json_shapes import results_shape
from mlops_infra.app.nodes.departure import Departed, Departure
from mlops_infra.app.platform import Proposal
from mlops_infra.app.up import UpResult
from mlops_infra.engine.plan_json import plan_to_dict
from mlops_infra.engine.result import RunResult
from mlops_infra.errors import ExitCode
from mlops_infra.terminal.console import Style
from mlops_infra.ui.output import Output
from mlops_infra.ui.plan import overview_text, plan_text
from mlops_infra.ui.report import results_text, unfinished_text
from mlops_infra.ui.terminal import View, as_text
from mlops_infra.ui.up import run_views, up_shape

__all__ = ["departed_shape", "departure_views"]


def departure_views(after: str) -> dict[type, View]:
    """`after`: what follows once the node has left."""

    def planned(out: Output, departure: Departure) -> None:
        out.text(plan_text(departure.plan, out.style, all_lines=out.verbose > 0))
        if departure.leaving is not None:
            out.text(f"\n{out.style.strong('Afterwards:')} {after}\n")
            out.text(plan_text(departure.follow_up.plan, out.style, all_lines=out.verbose > 0))

    def departed(done: Departed, style: Style) -> str:
        if done.exit_code is ExitCode.DONE:
            return style.good("done")
        return unfinished_text(done.exit_code)

    def following(out: Output, proposal: Proposal) -> None:
        out.text("\n" + (plan_text if out.verbose else overview_text)(proposal.plan, out.style))

    return {
        **run_views(),
        Proposal: following,
        Departure: planned,
        RunResult: as_text(lambda run, style: results_text(run.results, style)),
        Departed: as_text(departed),
    }


def departed_shape(done: Departed) -> dict[str, Any]:
    """The object of docs/reference/json.md."""
    return {
        "exit_code": int(done.exit_code),
        "node": done.departure.name,
        "plan": plan_to_dict(done.departure.plan),
        "afterwards": plan_to_dict(done.departure.follow_up.plan),
        "results": results_shape(result for run in done.removal for result in run.results),
        "up": up_shape(UpResult(done.converged)) if done.converged else None,
    }
