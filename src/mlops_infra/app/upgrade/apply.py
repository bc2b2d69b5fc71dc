"""`upgrade`: Kubernetes, release by release, and the other components, from the plan to the smoke test.

`cluster.yaml` follows each finished release, so that an interrupted upgrade continues with the same command.
"""

from __future__ import annotations

import time
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace

from mlops_infra.app.backup.create import NewBundle, StepTimer, take_backup
from mlops_infra.app.change import Person, apply_proposal, change
from mlops_infra.app.nodes.departure import nodes_of
from mlops_infra.app.nodes.rounds import leader_last, leader_probes
from mlops_infra.app.platform import Platform, Proposal, Request, open_platform
from mlops_infra.app.preflight_report import refuse, refuse_problems
from mlops_infra.app.site.context import SiteContext
from mlops_infra.app.site.phase_inputs import phase_context
from mlops_infra.app.smoke.basic import SmokeResult
from mlops_infra.app.smoke.run import smoke_test
from mlops_infra.app.up import Converge, Converged, smoke_after
from mlops_infra.app.upgrade.addons import write_addon_versions
from mlops_infra.app.upgrade.plan import UpgradePlan, plan_upgrade
from mlops_infra.core import API
from mlops_infra.engine.result import RunResult
from mlops_infra.errors import ExitCode, InfraError
from mlops_infra.model.edit import set_value
from mlops_infra.model.releases.upgrade_path import is_older
from mlops_infra.model.sections.hosts import Host
from mlops_infra.model.sections.versions import following
from mlops_infra.operations.service import UPGRADE
from mlops_infra.phases.programs import upgrade_phases
from mlops_infra.phases.ready import NODES
from mlops_infra.phases.running_versions import CONTAINERD, installed_containerd

__all__ = ["Release", "Upgrade", "Upgraded"]


@dataclass(frozen=True, slots=True)
class Upgraded:
    """`finished`: seconds by version of Kubernetes. `stopped`: how the run ended that did not finish its version."""

    plan: UpgradePlan
    backup: NewBundle | None
    finished: Mapping[str, float]
    stopped: RunResult | None = None
    converged: Converged | None = None
    smoke: SmokeResult | InfraError | None = None

    @property
    def exit_code(self) -> ExitCode:
        if self.stopped is not None:
            return self.stopped.exit_code
        if self.converged is not None and self.converged.exit_code is not ExitCode.DONE:
            return self.converged.exit_code
        if self.smoke is None or (not isinstance(self.smoke, InfraError) and self.smoke.exit_code is ExitCode.DONE):
            return ExitCode.DONE
        return ExitCode.FAILED if self.left else ExitCode.CHANGES

    @property
    def left(self) -> tuple[str, ...]:
        """The versions of the plan that are not finished."""
        return self.plan.path[len(self.finished) :]


@dataclass(frozen=True, slots=True)
class Release:
    """The change to one version. The person has agreed to the whole upgrade.

    `at_once`: how many workers may be out of service at the same time.
    """

    version: str
    at_once: int = 1
    question: str = ""

    def plan(self, platform: Platform) -> Proposal:
        context = platform.context.with_version("kubernetes", self.version)
        seen = platform.observe({host.name: frozenset({CONTAINERD}) for host in platform.cluster.nodes})
        context = context.with_installed_containerd(installed_containerd(seen.facts.values()))
        phases = upgrade_phases(context.cluster, phase_context(context), self.at_once, _masters(platform))
        return platform.plan_only(phases, ())

    def is_needed(self, planned: Proposal) -> bool:
        return not planned.plan.is_empty

    def refuse(self, planned: Proposal) -> None:
        """Raises InfraError where a host did not respond: a failure in the middle would leave more to repair."""
        refuse_problems(planned.plan.problems, "Nothing was upgraded")

    def apply(self, platform: Platform, person: Person, planned: Proposal) -> RunResult:
        return apply_proposal(platform, person, planned, exactly=False)


@dataclass(frozen=True, slots=True)
class Upgrade:
    """The change of `upgrade apply`. `steps` reports the steps of the backup that precedes it. For the others see
    `plan_upgrade`."""

    wanted: str
    components: tuple[str, ...]
    steps: StepTimer
    question: str = "Upgrade?"

    def plan(self, platform: Platform) -> UpgradePlan:
        return plan_upgrade(platform, self.wanted, self.components)

    def is_needed(self, planned: UpgradePlan) -> bool:
        return planned.exit_code is not ExitCode.DONE

    def refuse(self, planned: UpgradePlan) -> None:
        """Raises InfraError while something stands in the way."""
        refuse(planned.refusals)
        if planned.obstacles or planned.bare_pods:
            found = [f"{f.host + ': ' if f.host else ''}{f.finding.brief} ({f.check})" for f in planned.obstacles]
            found += [f"pod {name} belongs to no controller: a drain would delete it" for name in planned.bare_pods]
            raise InfraError(
                "Nothing was upgraded: some things must be fixed first",
                details="\n".join(found),
                cause="The upgrade would stop in the middle, or something would be lost.",
                remedy="mlops-infra doctor   shows how to fix each finding",
            )

    def apply(self, platform: Platform, person: Person, planned: UpgradePlan) -> Upgraded:
        if not self.is_needed(planned):
            return Upgraded(planned, None, {})
        backup = None
        if not planned.state.unfinished:
            backup = take_backup(platform.context, platform.transport, self.steps)
            person.show(backup)
        done = Upgraded(planned, backup, {})
        for version in planned.path:
            started = time.monotonic()
            with open_platform(platform.request, person.ask_secret) as before:
                run = change(before, person, Release(version, planned.at_once[0]))
                if run.exit_code is not ExitCode.DONE:
                    return Upgraded(planned, backup, done.finished, run)
                _write_versions(before.context, person, version)
            # Files on the hosts that name the version, and what depends on it.
            converged = _converge(platform.request, person, following(before.context.declared, version))
            done = Upgraded(planned, backup, {**done.finished, version: time.monotonic() - started}, None, converged)
            # After each release: the next one would hide which has broken something.
            if done.left:
                done = _tested(platform.request, person, done)
            if done.exit_code is not ExitCode.DONE:
                return done
        if planned.parts:
            write_addon_versions(platform.context, planned.parts, person.note)
            done = replace(done, converged=_converge(platform.request, person, planned.parts))
        return _tested(platform.request, person, done)


def _tested(request: Request, person: Person, done: Upgraded) -> Upgraded:
    """With the result of a smoke test, unless something has failed already."""
    if done.exit_code is not ExitCode.DONE:
        return done
    with open_platform(request, person.ask_secret) as after:
        return replace(done, smoke=smoke_after(person, lambda: smoke_test(after.context, person)))


def _masters(platform: Platform) -> list[Host]:
    """In the order of their upgrade. One that was interrupted is the first: no other may stop while it is down."""
    probes = leader_probes(platform.cluster)
    with platform.engine_over(probes) as engine:
        seen = engine.observe({**probes, API: frozenset({NODES})})
    begun = {name for name, node in nodes_of(seen).items() if UPGRADE in node["metadata"].get("annotations", {})}
    return sorted(leader_last(platform.cluster, seen), key=lambda master: master.name not in begun)


def _converge(request: Request, person: Person, upgrade: Iterable[str]) -> Converged:
    with open_platform(replace(request, upgrade=frozenset(upgrade)), person.ask_secret) as platform:
        return change(platform, person, Converge(question=""))


def _write_versions(context: SiteContext, person: Person, kubernetes: str) -> None:
    """cluster.yaml names the version that runs now, unless the person named a later one; and what follows it."""
    if not is_older(context.declared.kubernetes, kubernetes):
        return
    file = context.site.overlay if context.site.lab else context.site.config
    named = {"kubernetes", *context.document.get("versions", {})}
    for name, version in following(context.declared, kubernetes).items():
        if name in named:
            set_value(file, ("versions", name), version)
            person.note(f"cluster.yaml: versions.{name} is {version}")
