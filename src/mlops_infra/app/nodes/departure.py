"""How a node leaves the cluster: what has to be done, what would be lost, and what forbids it."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, replace
from pathlib import Path

from mlops_infra.app.change import Person, PlatformChange, change
from mlops_infra.app.nodes.guards import Allowed, Leaving, refuse_obstacles
from mlops_infra.app.nodes.rollout import Rollout
from mlops_infra.app.nodes.situation import Situation, situation_probes
from mlops_infra.app.platform import Platform
from mlops_infra.app.up import Converge, Converged
from mlops_infra.core import API, Phase, Plan
from mlops_infra.engine.result import RunResult
from mlops_infra.errors import ExitCode, InfraError
from mlops_infra.model.sections.hosts import Host
from mlops_infra.operations.service import Reason
from mlops_infra.phases.lifecycle.removal import removal_phases

__all__ = ["Departed", "Departing", "Departure", "check_dead", "concerns", "depart", "plan_departure", "survey"]


@dataclass(frozen=True, slots=True)
class Departure:
    """The plan of a removal. `leaving` is None where the node has left already, and `plan` has the rest.

    `platform`: the one whose hosts are used for it. `resets`: the host responds, and is cleared.
    """

    name: str
    plan: Plan
    platform: Platform
    leaving: Leaving | None = None
    resets: bool = False


@dataclass(frozen=True, slots=True)
class Departed:
    """The result. `removal`: the runs that took the node out. `converged`: the `up` that followed."""

    departure: Departure
    removal: tuple[RunResult, ...]
    converged: Converged | None

    @property
    def exit_code(self) -> ExitCode:
        if self.converged is not None:
            return self.converged.exit_code
        return next((run.exit_code for run in self.removal if run.exit_code), ExitCode.DONE)


class Departing(PlatformChange[Departure, Departed]):
    """What removal and replacement share."""

    def refuse(self, planned: Departure) -> None:
        refuse_obstacles(planned.leaving.obstacles() if planned.leaving else ())


def survey(platform: Platform) -> tuple[Situation, Plan]:
    """All hosts, and what `up` would change now. Raises InfraError without an API."""
    found = platform.survey(situation_probes(platform.cluster))
    return Situation(platform.cluster, found.observation), found.plan


def concerns(plan: Plan, name: str) -> bool:
    """Whether the plan changes this host, or what others have of it."""
    return any(step.id.host == name or any(name in change.diff for change in step.changes) for step in plan.steps)


def check_dead(now: Situation, name: str, remedy: str) -> None:
    """Raises InfraError for a node that does not respond over SSH and may still run."""
    if name not in now.seen.facts and now.is_ready(name):
        raise InfraError(
            "its machine does not respond over SSH, but its kubelet did a moment ago",
            host=name,
            details=next((problem.brief for problem in now.seen.problems if problem.host == name), ""),
            cause="The host failed within the last minute, or only the login does not work.",
            remedy=remedy,
        )


def plan_departure(
    platform: Platform, host: Host, now: Situation, pending: Plan, allowed: Allowed, *, resets: bool
) -> Departure:
    """`pending`: what `up` would change now, and changes afterwards."""
    leaving = Leaving(now, (host,), Reason.REMOVAL, allowed)
    if not resets and (others := tuple(one for one in platform.cluster.hosts.masters if one != host)):
        # The engine connects to all masters of the platform, and would wait for this one.
        platform = platform.with_cluster(platform.cluster.with_hosts(masters=others))
    out = leaving.outage(host).leave() if resets and now.is_ready(host.name) else ()
    plan = platform.plan_only((*out, *_removal(leaving, resets=resets))).plan
    changed = dict.fromkeys(step.id.host for step in pending.steps if step.id.host != host.name)
    where = ", ".join("the Kubernetes API" if name == API else name for name in changed)
    notes = (f"`mlops-infra plan` shows other changes that are applied too: {where}",) if changed else ()
    return Departure(host.name, replace(plan, notes=notes), platform, leaving, resets)


def depart(person: Person, planned: Departure, edit: Callable[[Path], None] | None, edited: str) -> Departed:
    """Takes the node out of the cluster, edits cluster.yaml, and lets the platform follow. `edited`: what changed."""
    platform, leaving, converged = planned.platform, planned.leaving, None
    if leaving is None:
        return Departed(planned, (), change(platform.reread(), person, Converge(question="")))
    rollout = Rollout(platform, person, Reason.REMOVAL, leaving.allowed)
    with rollout.locked(leaving.now):
        # The guards have to know the leaving host, also where the runs leave it out.
        leaving = replace(rollout, platform=platform.with_cluster(leaving.now.cluster)).ask(leaving.hosts)
        if planned.resets and leaving.now.is_ready(planned.name):
            rollout.take_out(leaving)
        rollout.apply(_removal(leaving, resets=planned.resets))
        for run in rollout.runs:
            person.show(run)
        if edit is not None:
            edit(platform.request.config)
            person.note(f"{platform.request.config}: {edited}")
        converged = change(platform.reread(), person, Converge(question=""))
    if rollout.failed:
        person.show(rollout.failed)
    return Departed(planned, tuple(rollout.runs), converged)


def _removal(leaving: Leaving, *, resets: bool) -> tuple[Phase, ...]:
    now, (host,) = leaving.now, leaving.hosts
    return removal_phases(now.cluster, host, now.drainer(host), runs=resets and now.is_ready(host.name), resets=resets)
