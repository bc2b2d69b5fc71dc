"""What `up` prints: the plan before the question, the result after it, and both as JSON."""

from __future__ import annotations

from dataclasses import dataclass, replace
from typing import Any

from mlops_infra.app.json_shapes import results_shape, status_shape
from mlops_infra.app.platform import Proposal
from mlops_infra.app.site.runs import run_at
from mlops_infra.app.site.timeline import spans_of
from mlops_infra.app.smoke.basic import SmokeResult
from mlops_infra.app.up import Converged, UpResult
from mlops_infra.common.durations import duration_text
from mlops_infra.core import Outcome
from mlops_infra.engine.plan_json import plan_to_dict
from mlops_infra.errors import ExitCode, InfraError
from mlops_infra.terminal.errors import error_shape
from mlops_infra.ui.next_steps import next_steps_shape
from mlops_infra.ui.output import Output
from mlops_infra.ui.plan import overview_text, plan_text, problems_text, question_text, summary
from mlops_infra.ui.report import PARTS, results_text, status_text
from mlops_infra.ui.smoke import smoke_shape, smoke_text
from mlops_infra.ui.terminal import View, as_text
from mlops_infra.ui.timeline import longest_text

__all__ = ["run_views", "up_shape", "up_views"]


@dataclass(frozen=True, slots=True)
class _UpView:
    """`shows` and `roles`: what of the status is printed; `is_part`: only a part of the platform was checked."""

    agreed: bool
    shows: tuple[str, ...]
    roles: tuple[str, ...]
    is_part: bool

    def proposal(self, out: Output, proposal: Proposal) -> None:
        """An overview is enough for who has agreed before, unless `-v` asks for all of it."""
        if out.verbose:
            out.text(plan_text(proposal.plan, out.style, all_lines=True))
        elif self.agreed:
            out.text(overview_text(proposal.plan, out.style))
        else:
            out.text(question_text(proposal.plan, out.style))

    def result(self, out: Output, done: Converged) -> None:
        run, ended_well = done.run, done.run.exit_code is ExitCode.DONE
        if done.planned.is_empty:
            self._remarks(out, done)
        if not done.planned.is_empty or not ended_well:
            out.text("\n" + results_text(run.results, out.style))
        reported = {r.id.host for r in run.results if r.outcome is Outcome.UNREACHABLE}
        rest = tuple(p for p in done.status.problems if p.host not in reported)
        out.text("\n" + status_text(replace(done.status, problems=rest), out.style, self.shows, self.roles))
        if run.changed:
            longest = longest_text(spans_of(run_at(run.directory)))
            out.text(f"\nTook {duration_text(run.seconds)}. Longest: {longest} (`mlops-infra runs show`).")
        if run.stopped:
            out.aside(f"stopped: {run.stopped}")
        if not ended_well:
            out.aside(f"full log: {run.directory}; `mlops-infra up` continues from here")

    def _remarks(self, out: Output, done: Converged) -> None:
        """Problems and notes of an empty plan, which was not shown; each thing once beside results and status."""
        reported = {(r.id.host, r.brief) for r in done.run.results}
        problems = tuple(p for p in done.planned.problems if (p.host, p.brief) not in reported)
        notes = tuple(n for n in done.planned.notes if self.is_part or n not in done.status.notes)
        lines = [*problems_text(problems, out.style), *(f"{out.style.note('note:')} {note}" for note in notes)]
        if done.run.exit_code is ExitCode.DONE:
            checked = ", as far as this command checks" if self.is_part else ""
            everything = f"Nothing to do: {done.planned.cluster} is as declared{checked}."
            lines.append(summary(done.planned) if problems else everything)
        if lines:
            out.text("\n".join(lines))


def up_views(*, agreed: bool, part: tuple[tuple[str, ...], tuple[str, ...]] | None = None) -> dict[type, View]:
    """How the terminal prints the steps of `up`. `agreed`: the person said yes before (`--yes`, a saved plan).

    `part`: what of the status is printed, and the roles whose nodes are, where only a part of the platform is meant.
    """
    shows, roles = part or (PARTS, ())
    view = _UpView(agreed, shows, roles, part is not None)
    return {Proposal: view.proposal, Converged: view.result, SmokeResult: as_text(smoke_text)}


def up_shape(done: UpResult) -> dict[str, Any]:
    """The object of docs/reference/json.md.

    Preflight's findings are in the plan that was shown, not in the run's; refusals only where nothing was to be
    written.
    """
    run, planned = done.converged.run, done.converged.planned
    problems = planned.problems if planned.is_empty else run.plan.problems
    shape = {
        "run": run.run_id,
        "exit_code": int(done.exit_code),
        "plan": plan_to_dict(
            replace(run.plan, problems=problems, notes=planned.notes, foreign_work=planned.foreign_work)
        ),
        "results": results_shape(run.results),
        "status": status_shape(done.converged.status),
        "next_steps": next_steps_shape(done.next_steps),
    }
    if done.smoke is None:
        return shape
    return {
        **shape,
        "smoke": error_shape(done.smoke) if isinstance(done.smoke, InfraError) else smoke_shape(done.smoke),
    }


def run_views() -> dict[type, View]:
    """For a run that is one step of a larger change: its plan and its results, without the platform's status."""

    def proposal(out: Output, proposal: Proposal) -> None:
        out.text("\n" + plan_text(proposal.plan, out.style, all_lines=out.verbose > 0))

    def result(out: Output, done: Converged) -> None:
        if text := results_text(done.run.results, out.style):
            out.text("\n" + text)

    return {Proposal: proposal, Converged: result}
