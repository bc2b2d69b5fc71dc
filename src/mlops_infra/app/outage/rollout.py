"""The roll-out: hosts leave service round by round, under one run lock. The first failure stops the rest."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field, replace
from itertools import chain

from mlops_infra.app.change import Person, apply_proposal, confirm_losses
from mlops_infra.app.foreign_losses import Cause, losses_by
from mlops_infra.app.outage.guards import foreign_hosts, obstacles, refuse_obstacles
from mlops_infra.app.outage.last_files import unsaved_on, wait_or_warn
from mlops_infra.app.outage.leaving import Allowed, Leaving
from mlops_infra.app.outage.moving import Move, NotMovedError
from mlops_infra.app.outage.rounds import next_workers
from mlops_infra.app.outage.situation import Situation, look
from mlops_infra.app.outage.workloads import wait_for_jobs, wait_for_releases, wait_for_workloads
from mlops_infra.app.platform import Platform, Proposal
from mlops_infra.app.sigterm import ended_by_sigterm
from mlops_infra.common.waiting import attempts
from mlops_infra.core import Absent, Outcome, Phase, Plan, StepId
from mlops_infra.engine.errors import PlanMoved
from mlops_infra.engine.quorum import PATIENCE
from mlops_infra.engine.result import RunResult
from mlops_infra.errors import ExitCode, InfraError
from mlops_infra.kube.probes import nodes_in
from mlops_infra.model.sections.hosts import Host
from mlops_infra.operations.service import Reason
from mlops_infra.phases.foreign_work import foreign_work_of
from mlops_infra.phases.host.running_node import UNPROVED
from mlops_infra.phases.lifecycle.health import NOTED, check_phase, note_phases
from mlops_infra.phases.lifecycle.outage import Outage, ids_of

__all__ = ["Rollout", "apply_with_restarts", "outages"]

Work = Callable[[Outage, frozenset[StepId]], Iterable[Phase]]
"""The phases for a host that is out of service, from the steps that they have to wait for."""
_BEGUN = (Outcome.CHANGED, Outcome.FAILED, Outcome.IN_DOUBT, Outcome.UNREACHABLE)


class _StoppedError(Exception):
    """A run has failed or was interrupted; its result says why."""


@dataclass(slots=True)
class Rollout:
    """One command's way through its hosts. `runs`: what has happened so far."""

    platform: Platform
    person: Person
    reason: Reason
    allowed: Allowed = field(default_factory=Allowed)
    interrupted_endpoints: Collection[str] = ()
    """The endpoints whose outage the plan has named."""
    runs: list[RunResult] = field(default_factory=list)
    _is_aborted: bool = False

    @contextmanager
    def locked(self, planned: Situation) -> Iterator[None]:
        """Holds the run lock. The block ends early after a run that did not succeed."""
        masters = planned.responding(self.platform.cluster.hosts.masters)
        with self.platform.locked([master.name for master in masters]), suppress(_StoppedError):
            yield

    @property
    def failed(self) -> RunResult | None:
        return next((run for run in self.runs if run.exit_code is not ExitCode.DONE), None)

    def rounds(
        self, hosts: Sequence[Host], begun: Collection[str] = (), with_driver: Collection[str] = ()
    ) -> Iterator[tuple[Host, ...]]:
        """Each host alone up to the first worker, which shows whether the work succeeds; then several workers.

        The first worker with GPUs is alone too, because one without them shows nothing about GPUs.
        `begun`: the hosts that an interrupted run left out of service. No other one leaves before they are back.
        `with_driver`: hosts that have GPUs, also if cluster.yaml does not say so.
        """
        yield from ((host,) for host in hosts if host.name in begun)
        waiting = [host for host in hosts if host.name not in begun]
        without_gpus = {host.name for host in hosts if host.gpu is None and host.name not in with_driver}
        proved: set[str] = set()
        while waiting:
            if waiting[0].name in proved:
                chosen = next_workers(self.platform, [host for host in waiting if host.name in proved])
            else:
                chosen = (waiting[0],)
            yield chosen
            waiting = [host for host in waiting if host not in chosen]
            if chosen[0] in self.platform.cluster.hosts.workers:
                proved |= without_gpus
                if chosen[0].name not in without_gpus:
                    proved |= {host.name for host in waiting}

    def renew_lock(self) -> None:
        """A master loses its part of the lock in a reboot. Raises NoMajority."""
        if self.platform.lock is not None:
            self.platform.lock.renew()

    def look(self, hosts: Sequence[Host], platform: Platform | None = None) -> Leaving:
        self.renew_lock()
        # A machine may be off before its maintenance begins.
        now = look(platform or self.platform, () if self.reason is Reason.MAINTENANCE else hosts)
        return Leaving(now, hosts, self.reason, self.allowed)

    def ask(self, hosts: Sequence[Host], platform: Platform | None = None) -> Leaving:
        """Raises InfraError if these hosts must not leave service now. `platform`: has them, where the runs do not."""
        # A master that has just returned, or a busy one, can miss a query.
        for _ in attempts(PATIENCE * self.platform.cluster.timeouts.scale, 3):
            try:
                leaving = self.look(hosts, platform)
                refuse_obstacles(obstacles(leaving))
                return leaving
            except InfraError as error:
                refusal = error
        raise refusal

    def take_out(self, leaving: Leaving, work: Work | None = None, confirmed: Plan | None = None) -> None:
        """Moves single replicas, waits for the Jobs on these hosts, takes them out of service, and does the work.

        After a failure or Ctrl-C, a host whose work has not begun is given back. Without work the hosts stay out, so
        their workloads must be ready elsewhere. Raises InfraError.
        """
        rebooted = leaving.names if self.reason is Reason.REBOOT else ()
        foreign = [foreign_work_of(name, leaving.now.seen.of(name)) for name in rebooted]
        # Before the drain, which would otherwise be in vain after a no.
        confirm_losses(self.person, losses_by(Cause.REBOOT, foreign, rebooted))
        with self.else_given_back(leaving):
            leaving = self._move_endpoints(leaving)
            if not self.allowed.jobs and any(map(leaving.jobs, leaving.hosts)):
                self.apply(outage.cordon() for outage in outages(leaving))
                wait_for_jobs(leaving, self.person.note)
                # Meanwhile an autoscaler may have left an endpoint with one replica.
                leaving = self._move_endpoints(self.ask(leaving.hosts))
            leaves = [(outage, self._leave(leaving, outage)) for outage in outages(leaving)]
            if unsaved := unsaved_on(leaving):
                # A reboot during their upload would send a run back to an earlier checkpoint.
                self.apply(chain(*(out for _, out in leaves)), confirmed)
                wait_or_warn(unsaved, self.person.note)
            elif any(one.can_start for one in foreign):
                # In a run of its own, so that the plan of the reboot sees what was started during the drain.
                self.apply(chain(*(out for _, out in leaves)), confirmed)
            works = [tuple(work(outage, ids_of(out))) if work else () for outage, out in leaves]
            run = self._run(chain(*(out for _, out in leaves), *works), confirmed)
            if work is None and run.exit_code is ExitCode.DONE:
                wait_for_workloads(leaving, self.person.note, is_back=False)
        if run.exit_code is not ExitCode.DONE:
            begun = {one.id for one in run.results if one.outcome in _BEGUN}
            hosts = [host for host, phases in zip(leaving.hosts, works, strict=True) if not ids_of(phases) & begun]
            self._give_back(leaving, hosts)
            if self.reason is Reason.POLICY and not run.interrupted and not self._is_aborted:
                failed = {one.id for one in run.results if one.outcome is Outcome.FAILED}
                for (outage, _), phases in zip(leaves, works, strict=True):
                    # The first phase changes the kubelet. After a later one the node is known to be unhealthy.
                    if ids_of(phases[:1]) & failed:
                        self._return_if_rolled_back(outage)
            raise _StoppedError

    def note_health(self, hosts: Iterable[Host]) -> None:
        """Notes how healthy these nodes are before work that begins while they are in service."""
        self.apply(note_phases(self.platform.cluster, hosts))

    def check_health(self, host: Host) -> None:
        """Checks a node after work that needed no outage. If it is less healthy, it is cordoned and the rest stops."""
        if host not in self.platform.cluster.nodes:
            return
        run = self._run([check_phase(self.platform.cluster, host)])
        if run.exit_code is ExitCode.DONE:
            return
        if not run.interrupted and (outage := self.look([host]).outage(host)).drains:
            self.apply([outage.cordon()])
        raise _StoppedError

    def settle(self, leaving: Leaving) -> None:
        """Waits for the workloads of hosts that are in service again. Raises InfraError."""
        wait_for_workloads(leaving, self.person.note, is_back=True)

    def apply(self, phases: Iterable[Phase], confirmed: Plan | None = None) -> None:
        """One run. Ends the block of `locked` unless it succeeds. Raises PlanMoved for changes beyond `confirmed`."""
        if (made := tuple(phases)) and self._run(made, confirmed).exit_code is not ExitCode.DONE:
            raise _StoppedError

    @contextmanager
    def else_given_back(self, leaving: Leaving) -> Iterator[None]:
        """Returns the hosts to service if the block fails or is interrupted."""
        try:
            with ended_by_sigterm():
                yield
        except InfraError, KeyboardInterrupt, _StoppedError:
            with suppress(_StoppedError):
                self._give_back(leaving, leaving.hosts if self.runs else ())
            raise

    def _leave(self, leaving: Leaving, outage: Outage) -> tuple[Phase, ...]:
        """The phases in which a host leaves service, after its health is noted."""
        name = outage.host.name
        if self.reason is Reason.MAINTENANCE:
            # A machine may be off before its maintenance begins.
            is_noted = leaving.now.is_ready(name) and name in self.platform.look({name: frozenset({NOTED})}).facts
        else:
            # `hosts patch` has noted it before the updates.
            is_noted = self.reason not in (Reason.REMOVAL, Reason.REBOOT)
        notes = note_phases(outage.cluster, [outage.host] if is_noted else [])
        return (*notes, *outage.leave(ids_of(notes)))

    def _move_endpoints(self, leaving: Leaving) -> Leaving:
        """Starts the single replicas of these hosts elsewhere, and returns the state afterwards. Raises InfraError."""
        if leaving.releases and not self.allowed.jobs:
            # A cordon could leave the new version without a node, and a move would disturb the canary's trial.
            wait_for_releases(leaving, self.person.note)
            leaving = self.ask(leaving.hosts)
        for single in leaving.single_replicas:
            if single.obstacle and single.endpoint not in self.interrupted_endpoints:
                if not (self.person.agreed_before or self.allowed.pods):
                    brief = "An endpoint would have an outage that the plan did not name"
                    raise PlanMoved(brief, details=single.outage, remedy="Run it again.")
                self.person.note(f"warning: {single.outage}")
        movable = [single for single in leaving.single_replicas if not single.obstacle]
        if not movable:
            return leaving
        self.apply(outage.cordon() for outage in outages(leaving))
        for single in movable:
            self._move(Move(leaving, single, self.person.note))
        return self.ask(leaving.hosts)

    def _move(self, move: Move) -> None:
        try:
            self.apply(move.start())
            move.wait_for_new_replica()
        except NotMovedError as error:
            self._undo(move)
            if not self.allowed.pods:
                raise
            self.person.note(f"warning: {error.brief}, so the drain interrupts it: {error.details}")
        except InfraError, KeyboardInterrupt, _StoppedError:
            self._undo(move)
            raise
        else:
            move.wait_for_old_replica()

    def _undo(self, move: Move) -> None:
        """Ends a new replica that is not ready, because it would keep its GPUs and its share of the quota."""
        if not self._is_aborted:
            self.renew_lock()
            self.apply(move.undo())

    def _give_back(self, leaving: Leaving, hosts: Sequence[Host]) -> None:
        """One that was drained before this command stays so: it may be switched off, or half upgraded."""
        for outage in outages(leaving):
            if outage.host in hosts and not leaving.was_drained(outage.host) and not self._is_aborted:
                self.renew_lock()
                self.person.note(f"{outage.host.name} returns to service")
                self.apply(outage.back())

    def _return_if_rolled_back(self, outage: Outage) -> None:
        """Returns a node to service that works with its old settings again. Its health is checked once more."""
        name = outage.host.name
        if isinstance(self.platform.look({name: frozenset({UNPROVED})}).of(name).answer(UNPROVED), Absent):
            self.renew_lock()
            self.person.note(f"{name} returns to service with its old settings")
            self.apply(outage.back())

    def _run(self, phases: Iterable[Phase], confirmed: Plan | None = None) -> RunResult:
        proposal = self.platform.plan_only(phases)
        with proposal.engine:
            refuse_obstacles(foreign_hosts(self.platform.cluster, proposal.observation))
            if confirmed is not None and (more := _lines(proposal.plan) - _lines(confirmed)):
                details = "\n".join(sorted(more))
                raise PlanMoved("There is more to change than was confirmed", details=details, remedy="Run it again.")
            self.runs.append(apply_proposal(self.platform, self.person, proposal, exactly=False))
        self._is_aborted = proposal.engine.is_aborted
        return self.runs[-1]


def _lines(plan: Plan) -> set[str]:
    changes = ((step.id.host, change) for step in plan.steps for change in step.changes)
    return {f"{host}: {line}" for host, change in changes for line in change.diff.splitlines() or [change.title]}


def outages(leaving: Leaving) -> list[Outage]:
    inputs = None
    if leaving.reason is Reason.MAINTENANCE:
        inputs = replace(leaving.now.platform.phase_inputs(), maintenance=frozenset(leaving.now.maintenance))
    return [replace(leaving.outage(host), inputs=inputs) for host in leaving.hosts]


def apply_with_restarts(person: Person, proposal: Proposal, *, exactly: bool) -> RunResult:
    """Like `apply_proposal`, for a plan that may restart masters. Raises InfraError if they must not leave now."""
    platform, seen = proposal.platform, proposal.observation
    names = proposal.plan.disrupted & nodes_in(seen.api).keys()
    masters = [master for master in platform.cluster.hosts.masters if master.name in names]
    if not masters:
        return apply_proposal(platform, person, proposal, exactly=exactly)
    whole, silent = platform.with_context(platform.context, limit=(), phases=None), {one.host for one in seen.problems}
    with whole.locked([master.name for master in platform.cluster.hosts.masters if master.name not in silent]):
        now = look(whole)
        refuse_obstacles(one for master in masters for one in obstacles(Leaving(now, (master,), Reason.RESTART)))
        return apply_proposal(platform, person, proposal, exactly=exactly)
