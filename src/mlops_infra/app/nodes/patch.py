"""`hosts patch`: the distribution's updates, rolled through the hosts, with a reboot where they ask for one."""

from __future__ import annotations

import time
from collections.abc import Iterable, Mapping, Sequence, Set
from dataclasses import dataclass, field, replace

from mlops_infra.app.change import Person
from mlops_infra.app.foreign_losses import Cause, Loss, losses_by, losses_of
from mlops_infra.app.outage.guards import obstacles, refuse_obstacles
from mlops_infra.app.outage.leaving import Allowed, Leaving, interrupted_endpoints
from mlops_infra.app.outage.rollout import Rollout
from mlops_infra.app.outage.rounds import in_order, leader_probes
from mlops_infra.app.outage.situation import Situation, look
from mlops_infra.app.platform import Platform, ProbesByHost, Proposal, check_names, merged
from mlops_infra.app.preflight_report import refuse_problems, remarks_of
from mlops_infra.common.waiting import attempts
from mlops_infra.core import API, Outcome, Plan, UnitFact
from mlops_infra.core.foreign_work import ForeignWork
from mlops_infra.doctor.probes import HAPROXY
from mlops_infra.engine.errors import PlanMoved
from mlops_infra.engine.result import RunResult
from mlops_infra.errors import ExitCode, InfraError, UsageError
from mlops_infra.kube.node import REBOOT
from mlops_infra.kube.probes import NODES
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.hosts import Host
from mlops_infra.operations.driver import DriverState
from mlops_infra.operations.patch import BootState
from mlops_infra.operations.service import Reason, ServingNode
from mlops_infra.phases.lifecycle.health import NOTED
from mlops_infra.phases.lifecycle.outage import only_node
from mlops_infra.phases.lifecycle.patch import (
    boot_of,
    kernel_probe,
    kubelet_phase,
    reboot_phase,
    update_phases,
    updates_of,
)
from mlops_infra.phases.preflight.finding import PreflightFinding

__all__ = ["Patch", "PatchPlan", "Patched", "check_gpu_hosts"]

BOOTING = 900
"""Seconds in which a machine must be back. Firmware of large servers takes several minutes."""
_APT_ERROR = 100


@dataclass(frozen=True, slots=True)
class PatchPlan:
    """The updates of all hosts. `reboots`: hosts that ask for a reboot already, and why. `returning`: nodes that an
    earlier run left out of service, or unchecked. `notes`: what is away meanwhile, and who is left out.
    `drivers`: of the hosts whose kernel or driver has updates."""

    proposal: Proposal
    now: Situation
    hosts: tuple[Host, ...]
    reboots: Mapping[str, tuple[str, ...]]
    returning: tuple[str, ...] = ()
    notes: tuple[str, ...] = ()
    obstacles: tuple[PreflightFinding, ...] = ()
    drivers: Mapping[str, DriverState] = field(default_factory=dict)

    @property
    def exit_code(self) -> ExitCode:
        return ExitCode.CHANGES if self.proposal.plan.steps or self.reboots or self.returning else ExitCode.DONE

    @property
    def changed(self) -> tuple[Host, ...]:
        """The hosts that get updates or a reboot. The others only return to service."""
        names = _changed(self.proposal.plan, self.reboots)
        return tuple(host for host in self.hosts if host.name in names)


@dataclass(frozen=True, slots=True)
class Patched:
    """The result. `rebooted`: seconds until each machine was back. `kept`: hosts that got no reboot, and why.

    `failed`: why the run stopped there, if it was not a step of a run.
    `not_updated`: hosts whose kernel or driver still has updates, and why.
    `rebooting`: hosts that were not seen back from their reboot, and whether it is certain that it has begun.
    `interrupted`: by Ctrl-C in the wait for these hosts.
    """

    runs: tuple[RunResult, ...]
    rebooted: Mapping[str, float] = field(default_factory=dict)
    kept: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    failed: InfraError | None = None
    not_updated: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    foreign_work: tuple[ForeignWork, ...] = ()
    """As the plan has shown it."""
    rebooting: Mapping[str, bool] = field(default_factory=dict)
    interrupted: bool = False

    @property
    def has_stopped(self) -> bool:
        if self.interrupted or self.failed is not None:
            return True
        return any(run.exit_code is not ExitCode.DONE for run in self.runs)

    @property
    def exit_code(self) -> ExitCode:
        if self.failed is not None:
            return ExitCode.FAILED
        if self.interrupted:
            return ExitCode.INTERRUPTED
        worst = next((run.exit_code for run in self.runs if run.exit_code is not ExitCode.DONE), ExitCode.DONE)
        return worst or (ExitCode.PARTLY if self.kept or self.not_updated else ExitCode.DONE)


@dataclass(frozen=True, slots=True)
class Patch:
    """`hosts patch` of the hosts in `names`, or of all. `reboots`: whether machines that need it are rebooted.

    `driver_branch`: the branch that the drivers of those with `gpu` move to. Without it each keeps its own.
    """

    names: tuple[str, ...] = ()
    reboots: bool = True
    allowed: Allowed = Allowed()
    question: str = "Install the updates now?"
    driver_branch: int | None = None

    def plan(self, platform: Platform) -> PatchPlan:
        """Raises UsageError for a host that does not exist or is in maintenance, InfraError without an API."""
        cluster = platform.cluster
        chosen = _chosen(cluster, self.names, look(platform))
        probes: ProbesByHost = {
            h.name: frozenset({updates_of(cluster, h).latest(), kernel_probe(cluster, h, self.driver_branch), NOTED})
            for h in chosen
        }
        nodes = [ServingNode(host.name, "", Reason.REBOOT) for host in chosen]
        in_use = {lb.name: frozenset(p for node in nodes for p in node.balancer_probes) for lb in cluster.hosts.lb}
        now = look(platform, more=merged(merged(probes, in_use), leader_probes(cluster)))
        boots = _boot_states(now, chosen, self.driver_branch)
        marked = {name for name, node in now.nodes.items() if REBOOT in node.annotations}
        away = {n.name for n in nodes if n.name in marked or any(n.has_left(now.seen.of(lb)) for lb in in_use)}
        returning = tuple(h.name for h in chosen if h.name in away or now.seen.of(h.name).value(NOTED) is not None)
        hosts = tuple(host for host in in_order(now) if host in chosen)
        proposal = platform.plan_only(update_phases(cluster, hosts))
        reboots = {name: state.reasons for name, state in boots.items() if state.reasons} if self.reboots else {}
        touched = _changed(proposal.plan, reboots)
        notes = [] if self.names else [f"{name} is in maintenance and gets no updates" for name in now.maintenance]
        notes += _interruptions(cluster, touched, boots) if self.reboots else ()
        hosts = tuple(host for host in hosts if host.name in touched or host.name in returning)
        # Before its updates it is not known whether a host will need a reboot. Only then it leaves service.
        may_reboot = [host for host in hosts if self.reboots and host.name in touched]
        leaving = [Leaving(now, [host], Reason.REBOOT, self.allowed) for host in may_reboot]
        found = [] if away else [one for some in leaving for one in obstacles(some)]
        warnings = (replace(one, severity="warn", brief=f"no reboot is possible: {one.brief}") for one in found)
        notes += remarks_of([*(one for some in leaving for one in some.warnings()), *warnings])
        drivers = {name: state.driver for name, state in boots.items() if state.driver.left}
        notes += (
            f"{name}: {why}" for name, one in drivers.items() for why in (one.obstacles if self.reboots else one.left)
        )
        return PatchPlan(
            proposal,
            now,
            hosts,
            reboots,
            returning,
            tuple(notes),
            tuple(o for o in found if o.host in reboots),
            drivers,
        )

    def is_needed(self, planned: PatchPlan) -> bool:
        return planned.exit_code is not ExitCode.DONE or bool(planned.proposal.plan.problems)

    def question_for(self, planned: PatchPlan) -> str:
        gets_driver = any(state.lines for name, state in planned.drivers.items() if name in planned.reboots)
        if planned.proposal.plan.steps or gets_driver:
            return self.question
        if planned.reboots:
            return f"Reboot {', '.join(planned.reboots)} now?"
        pronoun = "it" if len(planned.returning) == 1 else "them"
        return f"Check {', '.join(planned.returning)} and return {pronoun} to service now?"

    def refuse(self, planned: PatchPlan) -> None:
        """Raises InfraError where a host did not respond: a failure in the middle would leave more to repair."""
        refuse_problems(planned.proposal.plan.problems, "Nothing was installed")
        refuse_obstacles(planned.obstacles)

    def losses(self, platform: Platform, planned: PatchPlan) -> list[Loss]:
        """Those of the updates, and of the reboots that can be foreseen. The roll-out asks before any other."""
        del platform
        plan = planned.proposal.plan
        rebooted = {*planned.reboots, *_with_new_kernel(plan)} if self.reboots else set()
        return [*losses_by(Cause.REBOOT, plan.foreign_work, rebooted), *losses_of(plan)]

    def apply(self, platform: Platform, person: Person, planned: PatchPlan) -> Patched:
        confirmed = None if person.agreed_before else planned.proposal.plan
        drains = (Leaving(planned.now, [host], Reason.REBOOT, self.allowed) for host in planned.changed)
        rollout = Rollout(platform, person, Reason.REBOOT, self.allowed, interrupted_endpoints(drains))
        patching = _Patching(rollout, self.reboots, planned.returning, confirmed, planned.drivers, self.driver_branch)
        failed = None
        interrupted = False
        if planned.hosts:
            with patching.rollout.locked(planned.now):
                try:
                    for hosts in patching.rollout.rounds(planned.hosts, planned.returning, planned.drivers):
                        patching.patch(hosts)
                except InfraError as error:
                    failed = error
                except KeyboardInterrupt:
                    if not patching.rebooting:
                        raise
                    person.note("\ninterrupted")
                    interrupted = True
        done = Patched(tuple(patching.rollout.runs), patching.rebooted, patching.kept, failed)
        done = replace(done, foreign_work=planned.proposal.plan.foreign_work or ())
        done = replace(done, rebooting=patching.rebooting, interrupted=interrupted)
        return done if done.has_stopped else replace(done, not_updated=patching.not_updated())


@dataclass(slots=True)
class _Patching:
    """The work of one round, and the results of all. For the fields see `Patch`, `PatchPlan` and `Patched`."""

    rollout: Rollout
    reboots: bool
    returning: tuple[str, ...]
    confirmed: Plan | None
    drivers: Mapping[str, DriverState]
    driver_branch: int | None
    rebooted: dict[str, float] = field(default_factory=dict)
    kept: dict[str, tuple[str, ...]] = field(default_factory=dict)
    rebooting: dict[str, bool] = field(default_factory=dict)

    def patch(self, hosts: Sequence[Host]) -> None:
        """Updates, reboot and return of one host, or of several workers.

        Raises InfraError where a host must not be rebooted, or is not back in time.
        """
        rollout, cluster = self.rollout, self.rollout.platform.cluster
        if hosts[0] in cluster.hosts.lb and len(cluster.hosts.lb) > 1:
            rollout.ask(hosts)  # it gives the shared address away for the updates too
        rollout.note_health(hosts)
        # No other package can be installed before dpkg has finished a kernel or driver.
        stuck = [host for host in hosts if self.drivers.get(host.name, DriverState()).stuck]
        if stuck and self.reboots:
            self._reboot_where_due(stuck)
            rollout.note_health(stuck)
        free = [host for host in hosts if host not in stuck or host.name in self.rebooted]
        rollout.apply(update_phases(cluster, free), self.confirmed)
        self._reboot_where_due(hosts)

    def not_updated(self) -> dict[str, tuple[str, ...]]:
        """For `Patched`. A host that does not respond counts as the plan has seen it."""
        hosts = [self.rollout.platform.cluster.host_named(name) for name in self.drivers]
        now = {name: state.driver for name, state in self._booted(hosts).items()} if hosts else {}
        return {name: state.left for name, state in {**self.drivers, **now}.items() if state.left}

    def _refuse_unconfirmed(self, name: str, state: DriverState) -> None:
        more = set(state.lines) - set(self.drivers.get(name, DriverState()).lines)
        if more and self.confirmed is not None:
            details = "\n".join(f"{name}: {line}" for line in sorted(more))
            raise PlanMoved("There is more to change than was confirmed", details=details, remedy="Run it again.")

    def _reboot_where_due(self, hosts: Sequence[Host]) -> None:
        rollout = self.rollout
        states = self._booted(hosts)
        due = {}
        for host in hosts:
            state = _state_of(host, states)
            if state.reasons and (state.risks or not self.reboots):
                self.kept[host.name] = state.risks or state.reasons
            elif state.reasons:
                self._refuse_unconfirmed(host.name, state.driver)
                due[host.name] = state
            if host.name not in due:
                rollout.check_health(host)
            if host.name in self.returning and host.name not in due:
                self._resume_return(host)
        if due:
            leaving = rollout.ask([host for host in hosts if host.name in due])
            self._reboot(leaving, due)
            rollout.settle(leaving)

    def _reboot(self, leaving: Leaving, old: Mapping[str, BootState]) -> None:
        rollout, cluster, started = self.rollout, leaving.now.cluster, time.monotonic()
        for name, state in old.items():
            rollout.person.note(f"{name} will be rebooted for {', '.join(state.reasons)}")
        first = len(rollout.runs)
        try:
            rollout.take_out(
                leaving, lambda one, out: [reboot_phase(cluster, one.host, old[one.host.name], out, self.driver_branch)]
            )
        finally:  # A node that was rebooted returns, also where another could not leave.
            self.rebooting |= _reboots_in(rollout.runs[first:])
            runs = [run for run in rollout.runs[first:] if not run.interrupted]
            done = {r.id for run in runs for r in run.results if r.outcome in (Outcome.OK, Outcome.CHANGED)}
            self._wait(leaving, {name: old[name] for name in old if (f"{name}-reboot", name) in done}, started)

    def _wait(self, leaving: Leaving, old: Mapping[str, BootState], started: float) -> None:
        """Returns each of these hosts to service as soon as it has booted."""
        away = [host for host in leaving.hosts if host.name in old]
        booting = BOOTING * leaving.now.cluster.timeouts.scale
        for _ in attempts(booting, 1):
            states = self._booted(away, serving=True)
            back = {name: state for name, state in states.items() if state.boot not in ("", old[name].boot)}
            self.rebooted |= dict.fromkeys(back, time.monotonic() - started)
            for name in back:
                self.rebooting.pop(name, None)
            if back:
                self._return(leaving, {name: old[name].boot for name in back})
            if not (away := [host for host in away if host.name not in back]):
                return
        self.rebooting.pop(away[0].name, None)  # The error says more about it.
        raise InfraError(
            f"it is not back {booting // 60} minutes after its reboot",
            host=away[0].name,
            cause="It does not boot, or its network has changed: check its console.",
            remedy="Start it, then run the same command again: it returns the node to service.",
        )

    def _resume_return(self, host: Host) -> None:
        """Returns a host that an earlier run left out of service."""
        leaving = self.rollout.look([host])
        # The host is read after its Node, so that another ID in the Node can only be that of an earlier boot.
        boot = _state_of(host, self._booted([host])).boot
        ended_boot = ""
        node = leaving.now.nodes.get(host.name)
        if node and node.info.get("bootID") != boot:
            ended_boot = node.info.get("bootID", "")
        self._return(leaving, {host.name: ended_boot})

    def _return(self, leaving: Leaving, ended_boots: Mapping[str, str]) -> None:
        self.rollout.renew_lock()
        outages = [leaving.outage(host) for host in leaving.hosts if host.name in ended_boots]
        phases = (
            (kubelet_phase(o.host), *o.back(ended_boot=ended_boots[o.host.name]))
            for o in outages
            if o.host in o.cluster.nodes
        )
        self.rollout.apply(phase for several in phases for phase in several)

    def _booted(self, hosts: Sequence[Host], *, serving: bool = False) -> dict[str, BootState]:
        """The state of those that respond. `serving`: only if what no other machine serves is back too."""
        cluster = self.rollout.platform.cluster
        probes: ProbesByHost = {
            host.name: frozenset({kernel_probe(cluster, host, self.driver_branch), HAPROXY}) for host in hosts
        }
        is_only_master = serving and tuple(hosts) == cluster.hosts.masters
        seen = self.rollout.platform.look({**probes, API: frozenset({NODES} if is_only_master else ())})

        def serves(host: Host) -> bool:
            if serving and host in cluster.hosts.lb:
                return isinstance(unit := seen.of(host.name).answer(HAPROXY), UnitFact) and unit.active == "active"
            return not is_only_master or seen.api.value(NODES) is not None

        states = {
            host.name: boot_of(cluster, host, seen.of(host.name), self.driver_branch) for host in hosts if serves(host)
        }
        return {name: state for name, state in states.items() if state}


def check_gpu_hosts(cluster: Cluster, names: Sequence[str]) -> None:
    """Raises UsageError unless every named host has `gpu`. Without names one such host is enough."""
    check_names(cluster, names)
    with_gpu = [host.name for host in cluster.all_hosts if host.gpu]
    if not with_gpu:
        remedy = "Leave out --driver-branch. For a host with NVIDIA's cards, first set `gpu: nvidia` and run `up`."
        raise UsageError("--driver-branch: no host has `gpu` in cluster.yaml", remedy=remedy)
    for name in names:
        if name not in with_gpu:
            raise UsageError(
                f"--driver-branch: {name} has no `gpu` in cluster.yaml",
                remedy=f"Name only hosts with `gpu` ({', '.join(with_gpu)}), or leave out --driver-branch.",
            )


def _chosen(cluster: Cluster, names: Iterable[str], now: Situation) -> tuple[Host, ...]:
    check_names(cluster, names)
    for name in names:
        if name in now.maintenance:
            raise UsageError(f"{name} is in maintenance", remedy=f"mlops-infra hosts maintenance off {name}")
    wanted = set(names) or {host.name for host in cluster.all_hosts} - now.maintenance.keys()
    for name in sorted(name for name in wanted & now.nodes.keys() if now.nodes[name].upgrade):
        raise InfraError(
            "Nothing was installed: its upgrade has begun and not ended", host=name, remedy="mlops-infra upgrade apply"
        )
    return tuple(host for host in cluster.all_hosts if host.name in wanted)


def _changed(plan: Plan, reboots: Iterable[str]) -> set[str]:
    return {*(step.id.host for step in plan.steps), *reboots}


def _state_of(host: Host, states: Mapping[str, BootState]) -> BootState:
    if host.name not in states:
        raise InfraError("it no longer responds after its updates", host=host.name, remedy="mlops-infra doctor")
    return states[host.name]


def _reboots_in(runs: Iterable[RunResult]) -> dict[str, bool]:
    """For `Patched.rebooting`."""
    results = (one for run in runs for one in run.results if one.id.phase == f"{one.id.host}-reboot")
    begun = (one for one in results if one.outcome in (Outcome.CHANGED, Outcome.IN_DOUBT))
    return {one.id.host: one.outcome is Outcome.CHANGED for one in begun}


def _with_new_kernel(plan: Plan) -> set[str]:
    return {step.id.host for step in plan.steps if any("linux-image-" in change.diff for change in step.changes)}


def _boot_states(now: Situation, hosts: Sequence[Host], driver_branch: int | None) -> dict[str, BootState]:
    """Raises InfraError where a host did not respond, cannot read its repositories, or cannot get `driver_branch`."""
    cluster, seen, needed = now.cluster, now.seen, {host.name for host in (*hosts, *now.cluster.hosts.lb)}
    refuse_problems((p for p in seen.problems if p.host in needed), "Nothing was installed")
    boots = {}
    for host in hosts:
        answer = seen.of(host.name).value(updates_of(cluster, host).latest())
        boot = boot_of(cluster, host, seen.of(host.name), driver_branch)
        # Beside a driver that is unpacked only in part, apt can plan no other updates until that is finished.
        accepted = (0, _APT_ERROR) if boot and boot.driver.stuck else (0,)
        if answer is None or answer.rc not in accepted:
            raise InfraError(
                "Nothing was installed: apt cannot read its package repositories",
                host=host.name,
                details=answer.stdout[-1000:] if answer else "no answer in time",
                remedy=f"mlops-infra hosts exec --limit {host.name} -- apt-get update",
            )
        if boot is None:
            raise InfraError(
                "Nothing was installed: the host did not tell whether it needs a reboot, a kernel or a driver",
                host=host.name,
                remedy=f"Run the command again. If that fails too: mlops-infra doctor --limit {host.name}",
            )
        if boot.driver.refusal:
            raise InfraError(
                f"Nothing was installed: {boot.driver.refusal}",
                host=host.name,
                remedy="Leave out --driver-branch, or name only the other hosts (`mlops-infra docs gpu`).",
            )
        boots[host.name] = boot
    return boots


def _interruptions(cluster: Cluster, names: Set[str], boots: Mapping[str, BootState]) -> Iterable[str]:
    """What is away during a reboot of these hosts, if one is needed."""
    only = only_node(cluster)
    for host in (one for one in cluster.all_hosts if one.name in names):
        start = f"; its last start took {boots[host.name].start}" if boots[host.name].start else ""
        if cluster.hosts.lb == (host,):
            yield f"{host.name} is the only load balancer: API and ingress are down during its reboot{start}"
        elif cluster.hosts.masters == (host,):
            yield f"{host.name} is the only master: the API is down during its reboot{start}"
        elif host.name == only:
            yield f"{host.name} is the only node for ordinary pods: they are down during its reboot{start}"
