"""The updates of the hosts, before and after they are installed, as text and as JSON."""

from __future__ import annotations

from typing import Any

from mlops_infra.app.json_shapes import results_shape
from mlops_infra.app.nodes.patch import Patched, PatchPlan
from mlops_infra.core.foreign_work import foreign_work_shape
from mlops_infra.terminal.console import Style
from mlops_infra.terminal.errors import compose, error_shape
from mlops_infra.ui.foreign_work import foreign_work_lines
from mlops_infra.ui.output import Output
from mlops_infra.ui.plan import plan_text
from mlops_infra.ui.report import results_text, unfinished_text
from mlops_infra.ui.terminal import View, as_text

__all__ = ["patch_views", "patched_shape"]


def patch_views() -> dict[type, View]:
    def planned(out: Output, plan: PatchPlan) -> None:
        if not plan.proposal.plan.is_empty:
            out.text(plan_text(plan.proposal.plan, out.style, all_lines=out.verbose > 0))
        elif others := foreign_work_lines(plan.proposal.plan.foreign_work, out.style):
            out.text("\n".join(others))
        lines = [f"{name} needs a reboot for {', '.join(reasons)}" for name, reasons in plan.reboots.items()]
        for name, state in plan.drivers.items():
            if name in plan.reboots and state.lines:
                lines += [f"{name} gets these just before its reboot:", *(f"    {line}" for line in state.lines)]
        lines += [f"{name} was left unchecked or out of service, and goes first" for name in plan.returning]
        out.text("\n".join([*lines, *(f"{out.style.note('note:')} {note}" for note in plan.notes)]))

    return {PatchPlan: planned, Patched: as_text(_patched_text)}


def _patched_text(done: Patched, style: Style) -> str:
    lines = [results_text([result for run in done.runs for result in run.results], style)]
    lines += [f"{name} was rebooted, and was back after {seconds:.0f} s" for name, seconds in done.rebooted.items()]
    for name, reasons in done.kept.items():
        lines.append(f"{style.warn('not rebooted:')} {name}, although its updates ask for it")
        lines += [f"    {reason}" for reason in reasons]
    for name, reasons in done.not_updated.items():
        lines.append(f"{style.warn('not updated:')} kernel or driver of {name}")
        lines += [f"    {reason}" for reason in reasons]
    for name, is_certain in done.rebooting.items():
        if is_certain:
            lines.append(f"{style.warn('rebooting:')} the reboot of {name} has begun, and cannot be stopped")
        else:
            lines.append(f"{style.warn('in doubt:')} the reboot of {name} may have begun, or may still begin")
    if done.rebooting:
        lines.append("Once a host is up again, the same command checks it and returns it to service.")
    if done.failed is not None:
        lines.append(compose(done.failed, style))
    if not done.has_stopped:
        lines.append(style.good(f"All {'other ' if done.not_updated else ''}updates are installed."))
    else:
        lines.append(unfinished_text(done.exit_code))
    return "\n".join(filter(None, lines))


def patched_shape(done: Patched) -> dict[str, Any]:
    """The object of docs/reference/json.md."""
    return {
        "exit_code": int(done.exit_code),
        "results": results_shape(result for run in done.runs for result in run.results),
        "rebooted": {name: round(seconds, 1) for name, seconds in done.rebooted.items()},
        "not_rebooted": {name: list(reasons) for name, reasons in done.kept.items()},
        "not_updated": {name: list(reasons) for name, reasons in done.not_updated.items()},
        "foreign_work": foreign_work_shape(done.foreign_work),
        **({"problem": error_shape(done.failed)} if done.failed is not None else {}),
    }
