"""The roll-out: hosts leave service round by round, under one run lock. The first failure stops the rest."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field, replace

from mlops_infra.app.change import Person, apply_proposal
from mlops_infra.app.nodes.guards import Allowed, Leaving, refuse_obstacles
from mlops_infra.app.nodes.rounds import next_workers
from mlops_infra.app.nodes.situation import Situation, look
from mlops_infra.app.platform import Platform, Proposal
from mlops_infra.core import Outcome, Phase, StepId
from mlops_infra.engine.result import RunResult
from mlops_infra.errors import ExitCode
from mlops_infra.kube.node import nodes_in
from mlops_infra.model.sections.hosts import Host
from mlops_infra.operations.service import Reason
from mlops_infra.phases.lifecycle.outage import Outage, ids_of

__all__ = ["Rollout", "apply_with_restarts", "outages"]

Work = Callable[[Outage, frozenset[StepId]], Iterable[Phase]]
"""The phases for a host that is out of service, from the steps that they have to wait for."""


class _StoppedError(Exception):
    """A run has failed or was interrupted; its result says why."""


@dataclass(slots=True)
class Rollout:
    """One command's way through its hosts. `runs`: what has happened so far."""

    platform: Platform
    person: Person
    reason: Reason
    allowed: Allowed = field(default_factory=Allowed)
    runs: list[RunResult] = field(default_factory=list)

    @contextmanager
    def locked(self, planned: Situation) -> Iterator[None]:
        """Holds the run lock. The block ends early after a run that did not succeed."""
        masters = planned.responding(self.platform.cluster.hosts.masters)
        with self.platform.locked([master.name for master in masters]), suppress(_StoppedError):
            yield

    @property
    def failed(self) -> RunResult | None:
        return next((run for run in self.runs if run.exit_code is not ExitCode.DONE), None)

    def rounds(self, hosts: Sequence[Host], begun: Collection[str] = ()) -> Iterator[tuple[Host, ...]]:
        """Each host alone up to the first worker, which shows whether the work succeeds; then several workers.

        `begun`: the hosts that an interrupted run left out of service. No other one leaves before they are back.
        """
        yield from ((host,) for host in hosts if host.name in begun)
        waiting, is_tried = [host for host in hosts if host.name not in begun], False
        while waiting:
            chosen = next_workers(self.platform, waiting) if is_tried else (waiting[0],)
            yield chosen
            waiting = [host for host in waiting if host not in chosen]
            is_tried = chosen[0] in self.platform.cluster.hosts.workers

    def renew_lock(self) -> None:
        """A master loses its part of the lock in a reboot. Raises NoMajority."""
        if self.platform.lock is not None:
            self.platform.lock.renew()

    def look(self, hosts: Sequence[Host]) -> Leaving:
        self.renew_lock()
        # A machine may be off before its maintenance begins.
        now = look(self.platform, () if self.reason is Reason.MAINTENANCE else hosts)
        return Leaving(now, hosts, self.reason, self.allowed)

    def ask(self, hosts: Sequence[Host]) -> Leaving:
        """Raises InfraError if these hosts must not leave service now."""
        leaving = self.look(hosts)
        refuse_obstacles(leaving.obstacles())
        return leaving

    def take_out(self, leaving: Leaving, work: Work = lambda *_: ()) -> None:
        """Takes the hosts out of service and does the work, in one run. One whose pods could not move is given back."""
        leaves = {outage.host: (outage, outage.leave()) for outage in outages(self.platform, leaving)}
        run = self._run(phase for one, out in leaves.values() for phase in (*out, *work(one, ids_of(out))))
        if run.exit_code is not ExitCode.DONE:
            failed = {result.id for result in run.results if result.outcome not in (Outcome.OK, Outcome.CHANGED)}
            stuck = [outage for outage, out in leaves.values() if ids_of(out) & failed]
            for outage in stuck:
                self.person.note(f"{outage.host.name} was not drained: it returns to service")
            self.apply(phase for outage in stuck for phase in outage.back())
            raise _StoppedError

    def apply(self, phases: Iterable[Phase]) -> None:
        """One run. Ends the block of `locked` unless it succeeds."""
        if (made := tuple(phases)) and self._run(made).exit_code is not ExitCode.DONE:
            raise _StoppedError

    def _run(self, phases: Iterable[Phase]) -> RunResult:
        proposal = self.platform.plan_only(phases)
        with proposal.engine:
            self.runs.append(apply_proposal(self.platform, self.person, proposal, exactly=False))
        return self.runs[-1]


def outages(platform: Platform, leaving: Leaving) -> list[Outage]:
    inputs = None
    if leaving.reason is Reason.MAINTENANCE:
        inputs = replace(platform.phase_inputs(), maintenance=frozenset(leaving.now.maintenance))
    return [replace(leaving.outage(host), inputs=inputs) for host in leaving.hosts]


def apply_with_restarts(person: Person, proposal: Proposal, *, exactly: bool) -> RunResult:
    """Like `apply_proposal`, for a plan that may restart masters. Raises InfraError if they must not leave now."""
    platform, seen = proposal.platform, proposal.observation
    names = proposal.plan.disrupted & nodes_in(seen.api).keys()
    masters = [master for master in platform.cluster.hosts.masters if master.name in names]
    if not masters:
        return apply_proposal(platform, person, proposal, exactly=exactly)
    with platform.locked([master.name for master in platform.cluster.hosts.masters if master.name in seen.facts]):
        now = look(platform)
        refuse_obstacles(one for master in masters for one in Leaving(now, (master,), Reason.RESTART).obstacles())
        return apply_proposal(platform, person, proposal, exactly=exactly)
