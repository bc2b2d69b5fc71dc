"""`hosts maintenance`: a node leaves service so that a person can work on its machine, and returns."""

from __future__ import annotations

from dataclasses import dataclass, replace

from mlops_infra.app.change import Person, apply_proposal
from mlops_infra.app.outage.guards import obstacles, refuse_obstacles
from mlops_infra.app.outage.leaving import Allowed, Leaving, interrupted_endpoints
from mlops_infra.app.outage.rollout import Rollout, outages
from mlops_infra.app.outage.situation import look
from mlops_infra.app.platform import Platform, Proposal
from mlops_infra.app.preflight_report import refuse_problems, remarks_of
from mlops_infra.engine.result import RunResult
from mlops_infra.errors import ExitCode, InfraError, UsageError
from mlops_infra.kube.node import REMOVAL
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.hosts import Host
from mlops_infra.operations.service import Reason
from mlops_infra.phases.preflight.finding import PreflightFinding

__all__ = ["EndMaintenance", "Maintained", "MaintenancePlan", "StartMaintenance"]


@dataclass(frozen=True, slots=True)
class MaintenancePlan:
    """The steps with which a node leaves or returns. `since`: when its maintenance began, if it has."""

    proposal: Proposal
    leaving: Leaving
    since: str
    obstacles: tuple[PreflightFinding, ...] = ()


@dataclass(frozen=True, slots=True)
class Maintained:
    """The result. `is_out`: whether the node is in maintenance now. `returned`: the run that gave it back."""

    name: str
    run: RunResult
    since: str = ""
    is_out: bool = False
    returned: RunResult | None = None

    @property
    def exit_code(self) -> ExitCode:
        return self.run.exit_code


@dataclass(frozen=True, slots=True)
class _Maintenance:
    name: str

    def is_needed(self, planned: MaintenancePlan) -> bool:
        return not planned.proposal.plan.is_empty or bool(planned.proposal.plan.problems)

    def refuse(self, planned: MaintenancePlan) -> None:
        refuse_obstacles(planned.obstacles)
        refuse_problems(planned.proposal.plan.problems)


@dataclass(frozen=True, slots=True)
class StartMaintenance(_Maintenance):
    allowed: Allowed = Allowed()

    @property
    def question(self) -> str:
        return f"Take {self.name} out of service?"

    def plan(self, platform: Platform) -> MaintenancePlan:
        """Raises UsageError for a host that is no node, InfraError without an API."""
        host, now = _node_named(platform.cluster, self.name), look(platform)
        if self.name not in now.nodes:
            raise InfraError("it is not a node of the cluster yet", host=self.name, remedy="mlops-infra up")
        leaving = Leaving(now, (host,), Reason.MAINTENANCE, self.allowed)
        proposal = platform.plan_only(outages(leaving)[0].leave())
        noted = replace(proposal, plan=replace(proposal.plan, notes=remarks_of(leaving.warnings())))
        return MaintenancePlan(noted, leaving, now.maintenance.get(self.name, ""), obstacles(leaving))

    def apply(self, platform: Platform, person: Person, planned: MaintenancePlan) -> Maintained:
        if not self.is_needed(planned):
            run = apply_proposal(platform, person, planned.proposal, exactly=False)
            return Maintained(self.name, run, planned.since, is_out=True)
        rollout = Rollout(platform, person, Reason.MAINTENANCE, self.allowed, interrupted_endpoints([planned.leaving]))
        with rollout.locked(planned.leaving.now):
            confirmed = None if person.agreed_before else planned.proposal.plan
            rollout.take_out(rollout.ask(planned.leaving.hosts), confirmed=confirmed)
        run, last = rollout.failed or rollout.runs[-1], rollout.runs[-1]
        return Maintained(self.name, run, planned.since, not rollout.failed, None if last is run else last)


@dataclass(frozen=True, slots=True)
class EndMaintenance(_Maintenance):
    @property
    def question(self) -> str:
        return f"Use {self.name} again?"

    def plan(self, platform: Platform) -> MaintenancePlan:
        """Raises UsageError for a host that is no node, InfraError if it does not respond."""
        host = _node_named(platform.cluster, self.name)
        now = look(platform, [host])
        refuse_problems((p for p in now.seen.problems if p.host == self.name), "it stays in maintenance")
        # Also the way back for a node whose removal was interrupted after its drain.
        marks = now.nodes[self.name].annotations if self.name in now.nodes else {}
        is_removal = REMOVAL in marks and self.name not in now.maintenance
        leaving = Leaving(now, (host,), Reason.REMOVAL if is_removal else Reason.MAINTENANCE)
        (outage,) = outages(leaving)
        return MaintenancePlan(platform.plan_only(outage.back()), leaving, now.maintenance.get(self.name, ""))

    def apply(self, platform: Platform, person: Person, planned: MaintenancePlan) -> Maintained:
        run = apply_proposal(platform, person, planned.proposal, exactly=not person.agreed_before)
        return Maintained(self.name, run, planned.since, is_out=run.exit_code is not ExitCode.DONE)


def _node_named(cluster: Cluster, name: str) -> Host:
    """Raises UsageError for an unknown host or a load balancer."""
    if name in {host.name for host in cluster.hosts.lb}:
        has_second = cluster.lb.vip is not None
        raise UsageError(
            f"{name} is a load balancer, which has no maintenance mode",
            cause="The other one takes the address `lb.vip` over as soon as this one is off."
            if has_second
            else "It is the only way to the API and the ingress: both are down while it is off.",
            remedy=f"mlops-infra hosts exec --limit {name} -- systemctl stop keepalived   # moves the address now"
            if has_second
            else "Add a second host to `hosts.lb` and an address to `lb.vip` first: mlops-infra up",
        )
    names = [host.name for host in cluster.nodes]
    if name not in names:
        raise UsageError(f"There is no host {name}", remedy=f"The nodes are {', '.join(names)}.")
    return cluster.host_named(name)
