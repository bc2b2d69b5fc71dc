"""What `doctor --fix` prints: what it can repair and what not, the plan, and the diagnosis afterwards."""

from __future__ import annotations

from typing import Any

from mlops_infra.app.doctor.diagnose import diagnosis_shape
from mlops_infra.app.doctor.fix import Fixed, FixPlan
from mlops_infra.app.json_shapes import results_shape
from mlops_infra.engine.result import RunResult
from mlops_infra.ui.doctor import diagnosis_text, repairs_text
from mlops_infra.ui.output import Output
from mlops_infra.ui.plan import plan_text
from mlops_infra.ui.report import results_text
from mlops_infra.ui.terminal import View

__all__ = ["fix_views", "fixed_shape"]


def fix_views(*, all_lines: bool) -> dict[type, View]:
    """How the terminal prints the steps of `doctor --fix`."""

    def planned(out: Output, planned: FixPlan) -> None:
        out.text(repairs_text(planned.repairs, out.style))
        if planned.proposal is not None:
            out.text(plan_text(planned.proposal.plan, out.style, all_lines=True))

    def results(out: Output, run: RunResult) -> None:
        out.text("\n" + results_text(run.results, out.style) + "\n")

    def fixed(out: Output, done: Fixed) -> None:
        out.text(diagnosis_text(done.diagnosis, out.style, all_lines=all_lines))
        if done.run is None and done.diagnosis.findings:
            out.aside("None of these can be fixed automatically: run the commands beside them.")

    return {FixPlan: planned, RunResult: results, Fixed: fixed}


def fixed_shape(done: Fixed) -> dict[str, Any]:
    """The shape of a diagnosis, with the run that repaired something, or None."""
    shape = diagnosis_shape(done.diagnosis)
    if done.run is None:
        return {"repaired": None, **shape}
    run = {"run": done.run.run_id, "exit_code": int(done.run.exit_code), "results": results_shape(done.run.results)}
    return {**shape, "repaired": run, "exit_code": int(done.exit_code)}
