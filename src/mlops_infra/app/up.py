"""`up`: the platform becomes what cluster.yaml declares; then its kubeconfig is fetched and a smoke test run."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from pathlib import Path

from mlops_infra import __version__
from mlops_infra.app.change import Person, change
from mlops_infra.app.foreign_losses import Loss, losses_of
from mlops_infra.app.inputs.phase_inputs import config_copy, phase_context, values_copy
from mlops_infra.app.kubeconfig import fetch_after
from mlops_infra.app.next_steps import NextSteps, next_steps
from mlops_infra.app.outage.policies import drain_and_change, needs_drains, refuse_unconfirmed, with_drains
from mlops_infra.app.outage.rollout import apply_with_restarts
from mlops_infra.app.platform import Platform, Proposal, Request, exit_code_of_plan, open_platform
from mlops_infra.app.preflight_report import refuse
from mlops_infra.app.site.context import SiteContext
from mlops_infra.app.site.record import digest_of
from mlops_infra.app.site.running_values import note_values
from mlops_infra.app.site.secrets import keep
from mlops_infra.app.site.staleness import note_applied
from mlops_infra.app.smoke.basic import SmokeResult
from mlops_infra.app.status import Status
from mlops_infra.core import Plan, Sha256, StepId
from mlops_infra.engine.plan_json import SavedPlan, load_saved_plan
from mlops_infra.engine.result import RunResult
from mlops_infra.errors import ConfigError, ExitCode, InfraError
from mlops_infra.phases.addon.capabilities import KeepsData
from mlops_infra.phases.addon.registry import having
from mlops_infra.phases.record import CONFIG_COPY, FORMAT, record_phase
from mlops_infra.phases.record import NAME as RECORD

__all__ = ["Converge", "Converged", "UpResult", "smoke_after", "up"]


@dataclass(frozen=True, slots=True)
class Converged:
    """How a run ended, and the state afterwards. `planned`: the plan as shown, with preflight's problems and notes;
    `hosts`: how many the run covered."""

    run: RunResult
    status: Status
    planned: Plan
    hosts: int
    context: SiteContext

    @property
    def exit_code(self) -> ExitCode:
        """Where nothing was to be written and all went well, that of `plan`: preflight refuses no such run."""
        code = self.run.exit_code
        return exit_code_of_plan(self.planned, self.hosts) if self.planned.is_empty and not code else code


@dataclass(frozen=True, slots=True)
class Converge:
    """The change that `up` makes: what the plan of the platform's selection holds.

    `saved`: a plan from `plan --out`, which is applied exactly, without a question.
    """

    saved: Path | None = None
    question: str = "Continue?"

    def plan(self, platform: Platform) -> Proposal:
        """Raises ConfigError where the saved plan is for another cluster, InfraError where it no longer fits."""
        saved = load_saved_plan(self.saved) if self.saved else None
        proposal = with_drains(platform.plan())
        if self.saved and saved:
            # The saved plan has stand-ins for new secrets. Under the lock the hosts must still give the first plan.
            has_new = proposal.record is not None and platform.generated.new
            shown = with_drains(platform.with_context(platform.context, preview=True).plan()) if has_new else proposal
            _check_saved(shown.plan, saved, self.saved)
        return proposal

    def is_needed(self, planned: Proposal) -> bool:
        return not planned.plan.is_empty

    def refuse(self, planned: Proposal) -> None:
        refuse(planned.findings)

    def losses(self, platform: Platform, planned: Proposal) -> list[Loss]:
        del platform
        return losses_of(planned.plan)

    def apply(self, platform: Platform, person: Person, planned: Proposal) -> Converged:
        was_asked = bool(self.question) and not person.agreed_before
        exactly = was_asked or self.saved is not None
        if not needs_drains(planned):
            return self._converge(person, planned, exactly=exactly)
        planned.engine.close()
        runs = drain_and_change(person, planned, exactly=exactly)
        if failed := next((run for run in runs if run.exit_code is not ExitCode.DONE), None):
            status = planned.platform.status(planned.platform.observe())
            return Converged(_merged(failed, runs, planned.plan), status, planned.plan, planned.hosts, platform.context)
        rest = with_drains(platform.plan())
        self.refuse(rest)
        refuse_unconfirmed(rest, planned.plan if exactly else None)
        done = self._converge(person, rest, exactly=exactly)
        return replace(done, run=_merged(done.run, [*runs, done.run], planned.plan), planned=planned.plan)

    def _converge(self, person: Person, planned: Proposal, *, exactly: bool) -> Converged:
        platform = planned.platform
        if planned.containerd and self.is_needed(planned):
            from mlops_infra.app.downloads.containerd import pin

            # Before the run: an interrupted one, new workers and a restore must get the same version.
            pin(platform.context, planned.containerd)
            person.note(f"cluster.yaml: versions.containerd is {planned.containerd}")
        with _recorded(planned):
            run = apply_with_restarts(person, planned, exactly=exactly)
        seen = fetch_after(platform, planned.engine, run)
        return Converged(run, platform.status(seen), planned.plan, planned.hosts, platform.context)


@dataclass(frozen=True, slots=True)
class UpResult:
    """`smoke`: None where no smoke test was run, an error where it could not start."""

    converged: Converged
    smoke: SmokeResult | InfraError | None = None
    next_steps: NextSteps = field(default_factory=NextSteps)

    @property
    def exit_code(self) -> ExitCode:
        if self.smoke is None:
            return self.converged.exit_code
        return ExitCode.CHANGES if isinstance(self.smoke, InfraError) else self.smoke.exit_code


def up(request: Request, person: Person, *, saved: Path | None = None, smoke: bool = False) -> UpResult:
    """Converges what `request` selects. `smoke`: a smoke test follows where the run went well and changed something."""
    with open_platform(request, person.ask_secret) as platform:
        done = change(platform, person, Converge(saved, "" if saved else "Continue?"))
        if done.exit_code is not ExitCode.DONE:
            return UpResult(done)
        tested = None
        if smoke and done.run.changed:
            from mlops_infra.app.smoke.run import smoke_test

            tested = smoke_after(person, lambda: smoke_test(done.context, person, limit=request.limit))
        if request.phases is not None or request.limit:
            return UpResult(done, tested)
        return UpResult(done, tested, next_steps(platform.cluster, done.status, has_changed=bool(done.run.changed)))


def smoke_after(person: Person, smoke: Callable[[], SmokeResult]) -> SmokeResult | InfraError:
    """Runs and shows the smoke test that ends a change. What was changed stays, so its error is a result too."""
    try:
        result: SmokeResult | InfraError = smoke()
    except InfraError as error:
        result = error
    person.show(result)
    return result


def _merged(last: RunResult, runs: Sequence[RunResult], plan: Plan) -> RunResult:
    """`last` as the result of all these runs, which have carried out `plan`."""
    results = tuple(result for run in runs for result in run.results)
    return replace(last, plan=plan, results=results, seconds=sum(run.seconds for run in runs))


@contextmanager
def _recorded(planned: Proposal) -> Iterator[None]:
    """Around a run: this workstation and the masters get its secrets and its cluster.yaml before they are used."""
    platform, record = planned.platform, planned.record
    if record is None:
        yield
        return
    if platform.request.preview:
        raise AssertionError("a preview has stand-ins for secrets")
    site, text, generated = platform.context.site, config_copy(platform.context), platform.generated
    for addon in having(KeepsData, platform.cluster):
        for path, note in addon.notes(platform.cluster, site).items():
            keep(site, path, note)
    values = values_copy(platform.context)
    if planned.plan.is_empty:
        generated.store(site, new=False)
        if text == record.config:
            note_applied(site, text)
        yield
        return
    generated.store(site, new=True)
    note_values(site, values)
    # A run that is interrupted leaves the masters with either.
    note_applied(site, record.config, text)
    selection = planned.engine.settings.selection
    others = [name for name in record.members if not selection.takes(StepId(RECORD, name))]
    is_recorded = (
        text == record.config and values == record.values and generated.secrets.items() <= record.secrets.items()
    )
    if others and not (is_recorded and record.format == FORMAT):
        # A part of the file is applied: a colleague's file would undo that part, and their secrets would differ.
        phase = record_phase(platform.cluster, phase_context(platform.context, None, generated))
        steps = tuple(replace(step, needs=frozenset()) for step in phase.steps if step.host in others)
        with platform.plan_only([replace(phase, steps=steps)]).engine as engine:
            if engine.apply(lock=platform.lock).changed:
                note_applied(site, text)
    yield
    after = planned.engine.observation or planned.observation
    if any(facts.value(Sha256(CONFIG_COPY)) == digest_of(text) for facts in after.facts.values()):
        note_applied(site, text)


def _check_saved(plan: Plan, saved: SavedPlan, path: Path) -> None:
    if saved.cluster != plan.cluster:
        raise ConfigError(f"{path} is a plan for {saved.cluster}, this file describes {plan.cluster}")
    if saved.digest != plan.digest():
        raise InfraError(
            f"{path} no longer fits: `up` would make other changes now",
            cause="the platform or cluster.yaml has changed since the plan was made"
            if saved.tool == __version__
            else f"it was made by mlops-infra {saved.tool}, and this is {__version__}",
            remedy=f"mlops-infra plan --out {path}",
        )
