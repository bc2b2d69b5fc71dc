"""`backup restore` from its plan to the proof: prepare bare hosts, restore the cluster, then up, smoke and doctor."""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from pathlib import Path

from mlops_infra.app.access.listing import Register, read_register
from mlops_infra.app.access.revocations import read_revocations
from mlops_infra.app.access.revoke import Revocation, end_grants
from mlops_infra.app.access.runs import read_runs, stop_commands
from mlops_infra.app.addon_data import recover
from mlops_infra.app.backup.chosen import identities_of
from mlops_infra.app.backup.create import StepTimer
from mlops_infra.app.backup.newest import bundle_to_restore
from mlops_infra.app.capabilities.data import ManagesCopies
from mlops_infra.app.change import Person, PlatformChange, change
from mlops_infra.app.doctor.diagnose import examine, with_backup_choices_as_advice
from mlops_infra.app.foreign_losses import Cause, Loss, losses_by
from mlops_infra.app.platform import Platform, open_platform
from mlops_infra.app.restore.endpoint_callers import read_callers
from mlops_infra.app.restore.missing_volumes import Refilled, reserve_later, restore_emptied, restore_missing
from mlops_infra.app.restore.recover_site import is_config_of, recover_generated, recover_site
from mlops_infra.app.restore.restore import (
    RestorePlan,
    apply_restore,
    emptied,
    phases_before,
    plan_restore,
)
from mlops_infra.app.restore.restore_preflight import PATIENCE
from mlops_infra.app.restore.schedules import pause_schedules
from mlops_infra.app.restore.volumes_password import recover_volumes_password
from mlops_infra.app.restore.withdrawn_keys import note_withdrawn_keys, withdraw_again
from mlops_infra.app.site.backup_keys import identities
from mlops_infra.app.site.grant_record import Grant
from mlops_infra.app.site.running_values import note_values
from mlops_infra.app.smoke.basic import SmokeResult
from mlops_infra.app.smoke.run import smoke_test
from mlops_infra.app.up import Converge, Converged, smoke_after
from mlops_infra.common.waiting import attempts
from mlops_infra.doctor.diagnosis import Diagnosis
from mlops_infra.engine.result import RunResult
from mlops_infra.errors import ExitCode, InfraError, UsageError
from mlops_infra.model.site import Site
from mlops_infra.phases.addon.registry import having
from mlops_infra.phases.foreign_work import foreign_work_in, foreign_work_probe
from mlops_infra.pod.contract.keys import is_key_id

__all__ = ["Proof", "RestoreCluster", "Restored", "Uploaded", "recover_missing_site", "retried"]

CATCH_UP_SECONDS = 90.0
"""Clients that watch the API retry ever more rarely while it is away, at last every 30 to 60 s, and start afresh only
after two minutes without a failure (client-go's reflector.go). After the third restore in a row MetalLB's controller
had given a new Service no address when the smoke test gave up."""


@dataclass(frozen=True, slots=True)
class Uploaded:
    """Progress of the snapshot on its way to the masters, in bytes."""

    done: int
    size: int


@dataclass(frozen=True, slots=True)
class Proof:
    """What shows that the platform works again. An error stands for a part that was refused or could not start."""

    converged: Converged | InfraError
    smoke: SmokeResult | InfraError
    diagnosis: Diagnosis

    @property
    def exit_code(self) -> ExitCode:
        """4 beats 3 beats 1 beats 2."""
        up = ExitCode.FAILED if isinstance(self.converged, InfraError) else self.converged.run.exit_code
        smoke = ExitCode.CHANGES if isinstance(self.smoke, InfraError) else self.smoke.exit_code
        order = {ExitCode.DONE: 0, ExitCode.CHANGES: 1, ExitCode.FAILED: 2}
        return max((up, smoke, self.diagnosis.exit_code), key=lambda code: order.get(code, 2 + int(code)))


@dataclass(frozen=True, slots=True)
class Restored:
    """`steps`: seconds by step. The fields from `empty_volumes` on are there when the data was restored."""

    plan: RestorePlan
    run: RunResult
    steps: dict[str, float]
    seconds: float
    empty_volumes: tuple[str, ...] = ()
    proof: Proof | None = None
    volumes: Refilled = field(default_factory=Refilled)
    grants: tuple[Grant, ...] | None = ()
    """The grants that are valid in the restored cluster; None if they cannot be read."""
    revocations: frozenset[str] = frozenset()
    """The ids of the grants whose revocation is noted."""
    revoked_again: tuple[Grant, ...] = ()
    paused: tuple[str, ...] | None = ()
    """The schedules that it has paused; None if it could not."""
    has_workbench: bool = False
    callers: dict[str, tuple[str, ...]] | None = field(default_factory=dict)
    """Who has a key of each endpoint; None if that cannot be read."""
    withdrawn_again: dict[str, tuple[str, ...]] | None = field(default_factory=dict)
    """The callers of each endpoint whose withdrawn keys the bundle had; None if these keys may still work."""
    unread_notes: tuple[str, ...] = ()
    """The destinations whose notes of revoked grants and withdrawn keys could not be read."""

    def was_revoked(self, grant: Grant) -> bool | None:
        """Whether it was revoked or deleted after the backup; None where no note and no etcd member tells."""
        if grant.id in self.revocations:
            return True
        loss = self.plan.loss
        return any(name.endswith(f":{grant.id}") for name in loss.deleted) if loss.known and loss.back_known else None

    @property
    def exit_code(self) -> ExitCode:
        code = self.proof.exit_code if self.proof else self.run.exit_code
        may_be_open = self.grants is None or any(grant.id in self.revocations for grant in self.grants)
        may_be_open = may_be_open or self.withdrawn_again is None
        is_partly = (self.volumes.errors and self.empty_volumes) or may_be_open or self.paused is None
        return ExitCode.PARTLY if is_partly and code in (ExitCode.DONE, ExitCode.CHANGES) else code


@dataclass(frozen=True, slots=True)
class RestoreCluster(PlatformChange[RestorePlan, Restored]):
    """The change of `backup restore`. `bundle`: a path, a name, or `last`. `steps` reports each step as it starts."""

    bundle: str
    steps: StepTimer
    keys: Sequence[Path] = ()
    roll_back: bool = False
    allow_volume_loss: bool = False
    question: str = "Continue?"

    def plan(self, platform: Platform) -> RestorePlan:
        """Raises InfraError where a restore is refused, or is not what the cluster needs."""
        platform.refuse_later_format()
        context = platform.context
        keys = identities_of(context, self.keys)
        found = bundle_to_restore(context, platform.transport, self.bundle, keys)
        planned = plan_restore(context, platform.transport, found.path, keys, self.steps, roll_back=self.roll_back)
        return replace(planned, fetched_from=found.place)

    def accepts_stale_file(self, platform: Platform, planned: RestorePlan) -> bool:
        """The file of the bundle goes back with the data."""
        return is_config_of(planned.manifest, platform.context.site)

    def losses(self, platform: Platform, planned: RestorePlan) -> list[Loss]:
        """Bare hosts get packages, and kubeadm starts the kubelets of bare masters."""
        hosts = [*planned.rebuilt, *planned.rejoined]
        if not hosts or planned.has_moved:
            return []
        seen = platform.look(dict.fromkeys(hosts, frozenset({foreign_work_probe()})))
        return losses_by(Cause.RELOAD, foreign_work_in(seen.facts), hosts)

    def apply(self, platform: Platform, person: Person, planned: RestorePlan) -> Restored:
        started = time.monotonic()
        context = platform.context.with_running(planned.values)
        platform = platform.with_context(context, restores=True, running=planned.values)
        # If the restore is interrupted, rebuilt masters have no record yet.
        note_values(context.site, planned.values)
        secrets = recover_generated(planned.bundle, planned.keys, planned.manifest, context.site)
        if planned.may_be_to_bare_hosts:
            recover_volumes_password(secrets, planned.token, context.site, person.note)
        if context.cluster.workbench.enabled:
            note_withdrawn_keys(platform)
        if self.accepts_stale_file(platform, planned):
            platform = platform.with_context(context, overwrite=True)
        if planned.needs_preparing:
            self.steps.start("prepare")
            _prepare(platform, person, phases_before(planned))
        volumes = Refilled()
        if planned.has_volumes:
            self.steps.start("volumes")
            volumes = restore_missing(platform, planned, person.note, allow_loss=self.allow_volume_loss)
        run = apply_restore(
            context, platform.transport, planned, self.steps, progress=person.progress,
            report=lambda done, size: person.show(Uploaded(done, size)),
        )  # fmt: skip
        if run.exit_code is not ExitCode.DONE:
            return Restored(planned, run, self.steps.seconds, time.monotonic() - started)
        # No run of theirs can start before MLflow is back.
        paused = pause_schedules(platform) if planned.may_be_to_bare_hosts else ()
        # The result names the grants about which a silent destination might know.
        noted, unread_notes = read_revocations(platform)
        withdrawn = withdraw_again(platform, noted)
        revocations = frozenset(id_ for id_ in noted if not is_key_id(id_))
        revoked = _revoke_again(platform, revocations)
        empty = emptied(context, platform.transport, planned)
        volumes, empty = restore_emptied(platform, reserve_later(platform, volumes, empty), empty)
        empty, errors = recover(platform, empty)
        volumes = replace(volumes, errors=(*volumes.errors, *errors))
        for error in volumes.errors:
            person.show(error)
        proof = _prove(platform, person, self.steps)
        for addon in having(ManagesCopies, platform.cluster):
            for note in addon.restore_notes(platform):
                person.note(note)
        # The ML services were down the first time.
        revoked |= _revoke_again(platform, revocations)
        _name_runs(platform, person, list(revoked.values()))
        grants, seconds = _grants(platform), time.monotonic() - started
        return Restored(
            planned, run, self.steps.seconds, seconds, empty, proof, volumes, grants, revocations,
            (*revoked.values(),), paused, platform.cluster.workbench.enabled, read_callers(platform),
            withdrawn, unread_notes,
        )  # fmt: skip


def recover_missing_site(config: Path, bundle: str, keys: Sequence[Path], person: Person, *, lab: bool) -> None:
    """Where there is no cluster.yaml, takes it and what belongs to it out of the bundle. Raises UsageError."""
    if config.exists():
        return
    if not Path(bundle).is_file() or not keys:
        raise UsageError(
            f"there is no {config} here, and no bundle and key are named to take it from",
            remedy="Go where cluster.yaml is. Or copy the newest bundle here from a destination, and run: "
            "mlops-infra backup unpack BUNDLE --key FILE",
        )
    done = recover_site(Path(bundle), list(keys), identities(list(keys)), Site(config.absolute(), lab))
    person.note(f"no {config} here: {len(done.files)} files of {done.cluster} taken out of the bundle")
    for path in done.files:
        person.note(f"  {path}")


def retried(smoke: Callable[[], SmokeResult], person: Person, *, patience: float = CATCH_UP_SECONDS) -> SmokeResult:
    """The first smoke test that passes, or the last that was started within `patience` seconds."""
    ends = time.monotonic() + patience
    while (result := smoke()).exit_code is not ExitCode.DONE and time.monotonic() < ends:
        person.note("· clients that watch the API may notice it a minute late: testing again")
    return result


def _prepare(platform: Platform, person: Person, phases: frozenset[str]) -> None:
    """Installs on bare hosts what they need before the cluster can be restored to them. Raises InfraError."""
    with open_platform(replace(platform.request, phases=phases), person.ask_secret) as bare:
        done = change(bare, person, Converge(question=""))
    if done.run.exit_code is not ExitCode.DONE:
        raise InfraError(
            "the hosts could not be prepared: nothing of the cluster was changed",
            details=f"full log: {done.run.directory}",
            cause="What failed is listed above.",
            remedy="Fix it; the same command continues from there.",
        )


def _register(platform: Platform) -> Register | None:
    for _ in attempts(PATIENCE * platform.cluster.timeouts.scale, 3):
        with suppress(InfraError):
            return read_register(platform)
    return None


def _grants(platform: Platform) -> tuple[Grant, ...] | None:
    if (register := _register(platform)) is None:
        return None
    return tuple(grant for grant in register.grants if not grant.has_expired(register.at))


def _revoke_again(platform: Platform, revocations: frozenset[str]) -> dict[str, Grant]:
    """Returns the revoked grants that the bundle has brought back, by id. The result names those that stay."""
    register = _register(platform) if revocations else None
    if register is None:
        return {}
    back = tuple(grant for grant in register.grants if grant.id in revocations)
    if back:
        with suppress(InfraError):
            end_grants(platform, Revocation(back, register.at, register.addons))
    return {grant.id: grant for grant in back}


def _name_runs(platform: Platform, person: Person, revoked: list[Grant]) -> None:
    """Names the runs of revoked grants that the bundle has brought back, with their logins."""
    runs = read_runs(platform, revoked)
    if runs is None:
        person.note("Runs of revoked grants may be back, but cannot be listed: kubectl get jobs -A -L mlops/login")
        return
    for command in stop_commands(runs):
        person.note(f"Runs of revoked grants are back. If a grant was stolen, stop them: {command}")


def _prove(platform: Platform, person: Person, steps: StepTimer) -> Proof:
    steps.start("up")
    converged = _converge(platform, person)
    steps.start("smoke")
    patience = CATCH_UP_SECONDS * platform.cluster.timeouts.scale
    smoke = smoke_after(
        person, lambda: retried(lambda: smoke_test(platform.context, person), person, patience=patience)
    )
    steps.start("doctor")
    # With the user's add-ons, which the restore has left alone.
    with open_platform(replace(platform.request, restores=False), person.ask_secret) as again:
        diagnosis = with_backup_choices_as_advice(examine(again).diagnosis)
    person.show(diagnosis)
    steps.start("")
    return Proof(converged, smoke, diagnosis)


def _converge(platform: Platform, person: Person) -> Converged | InfraError:
    """What cluster.yaml declares beside the restored data, which is there also where preflight refuses the rest."""
    try:
        with open_platform(platform.request, person.ask_secret) as again:
            done = change(again, person, Converge(question=""))
    except InfraError as error:
        person.show(error)
        person.note("the data is restored; `mlops-infra up` is still to be run")
        return error
    if done.run.exit_code is not ExitCode.DONE:
        person.note(f"the data is restored; what `up` does is not finished: {done.run.directory}")
    return done
