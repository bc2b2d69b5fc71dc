"""The engine: observes, plans, locks, observes again, applies the changes, and records the run."""

from __future__ import annotations

import threading
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

from mlops_infra.core import (
    API,
    Emit,
    Event,
    Facts,
    HostProblem,
    Outcome,
    Phase,
    Plan,
    Probe,
    StepId,
    StepResult,
    Unknown,
)
from mlops_infra.engine.apply import RunContext
from mlops_infra.engine.connect import Connections, Master, observe_all, problem_of
from mlops_infra.engine.errors import PlanMoved
from mlops_infra.engine.exchange import Exchanges
from mlops_infra.engine.failed_reads import failed_reads, read_again, unread_error, unread_of
from mlops_infra.engine.journal import Journal, new_run_id, prune
from mlops_infra.engine.late_guard import ApiGuard, LateGuard
from mlops_infra.engine.latest_facts import LatestFacts
from mlops_infra.engine.lock import RunLock, this_holder
from mlops_infra.engine.lock_and_observe import lock_and_observe
from mlops_infra.engine.observation import Observation, ProbeSet, all_steps, probe_set
from mlops_infra.engine.pending_restarts import with_pending_handlers
from mlops_infra.engine.plan_json import plan_to_json
from mlops_infra.engine.planner import broken_steps, is_settled, plan_steps, wanted
from mlops_infra.engine.protocol.wire import ShWire, Wire
from mlops_infra.engine.quorum import Quorum
from mlops_infra.engine.result import RunResult
from mlops_infra.engine.run_schedule import run_schedule
from mlops_infra.engine.schedule import Schedule
from mlops_infra.engine.selection import Selected, Selection, check_required, select
from mlops_infra.errors import InfraError
from mlops_infra.transport import Target, Transport

__all__ = ["Engine", "Settings"]


def _ignore(event: Event) -> None:
    """The default for `emit`."""


@dataclass(frozen=True, slots=True)
class Settings:
    """The settings of an engine. `runs`: the directory for the records of runs. `notes` are added to the plan."""

    cluster: str
    masters: tuple[Master, ...]
    runs: Path
    selection: Selection = field(default_factory=Selection)
    notes: tuple[str, ...] = ()


class Engine:
    """One run over one platform. `observe` and `plan` only read; `apply` is the only method that writes.

    Observe or plan any number of times, apply at most once, then `close` (it is a context manager).
    """

    def __init__(
        self,
        transport: Transport,
        targets: Mapping[str, Target],
        phases: Sequence[Phase],
        settings: Settings,
        *,
        emit: Emit = _ignore,
        wire: Wire | None = None,
    ) -> None:
        self.settings = settings
        self.observation: Observation | None = None
        self._emit = emit
        self._wire = wire or ShWire()
        self._connections = Connections(transport, targets, emit)
        self._selected: Selected = select(phases, settings.selection)
        self.phases = with_pending_handlers(phases, self._selected.chosen)
        self._steps = all_steps(self.phases)
        self._queries = self._needed_probes(targets)
        self._planned: tuple[Observation, Plan] | None = None
        self._late_guard: LateGuard | None = None
        self._observed = 0.0
        self._interrupts = 0
        self._stop_reason = ""
        self._wake = threading.Event()

    # ---- reading -----------------------------------------------------------------------------------------------

    def observe(self, more: Mapping[str, frozenset[Probe[Any]]] | None = None) -> Observation:
        """Connect to every host of the selection, and query all probes in one channel each.

        `more` adds probes by host (`API` for those of the Kubernetes API), e.g. the doctor's.
        """
        queries = self._queries
        if more:
            hosts = {h: queries.hosts.get(h, frozenset()) | more.get(h, frozenset()) for h in queries.hosts}
            queries = ProbeSet(hosts, queries.api | more.get(API, frozenset()))
        self._observed = time.monotonic()
        self.observation = observe_all(self._connections, self._wire, queries, self.settings.masters, self._emit)
        return self.observation

    def plan(self, *, diffs: bool = True, more: Mapping[str, frozenset[Probe[Any]]] | None = None) -> Plan:
        """What `apply` would do. With `diffs`, one more query gets the data that improves the diffs.

        `more`: as in `observe`. Raises SelectionRefused if the selection needs steps that are not done.
        """
        observation = self._observe_for_plan(more)
        check_required(self._steps, self._selected, observation)
        plan = self._plan(observation)
        if diffs and (better := wanted(plan, observation)):
            observation = self._improve_diffs(observation, better)
            self.observation = observation
            plan = self._plan(observation)
            if wanted(plan, observation):
                raise AssertionError("a resource wants a third query")
        return plan

    def guard_api(self, guard: ApiGuard, earlier: Facts) -> None:
        """If the last plan lacks answers of an existing cluster, `apply` runs this guard before it changes the API.

        `earlier`: the answers of the API from which the phases were made.
        """
        seen = self.observation
        if seen is None or not seen.has_control_plane(master.name for master in self.settings.masters):
            return
        late = LateGuard(guard, self.phases, self._selected.chosen)
        if late.lacks_answers(seen.api) or failed_reads(earlier, guard.probes):
            self._late_guard = late

    def set_confirmed(self, plan: Plan) -> None:
        """Tells the guard of `guard_api` which plan the user has agreed to."""
        if self._late_guard is not None:
            self._late_guard.confirmed = plan

    # ---- writing -----------------------------------------------------------------------------------------------

    def apply(self, *, expected: str | None = None, lock: RunLock | None = None) -> RunResult:
        """Make the platform as declared. `expected` is the digest of the plan that the user has confirmed.

        Takes the run lock, observes again, and applies the changes that are needed then. If there is nothing to do, it
        takes no lock and opens no channel. Raises LockBusy, NoMajority or PlanMoved before any write; later failures
        are in the result. `lock`: the run lock, if the caller holds it for several runs.
        """
        is_fresh = lock is None or self._observed > lock.since
        observation = self.observation if self.observation and is_fresh else self._observe_for_plan()
        check_required(self._steps, self._selected, observation)
        plan = self._plan(observation)
        _check_expected(plan, expected)
        if expected is not None:
            self.set_confirmed(plan)
        started, run_id = time.monotonic(), new_run_id()
        journal = Journal(self.settings.runs, run_id)
        journal.record("run_started", sync=True, cluster=self.settings.cluster, plan=plan.digest())
        try:
            if plan.is_empty:
                results = self._nothing_to_do(observation)
            elif lock is not None:
                lock.lost = self.stop
                lock.check_majority({})
                journal.record("locked", hosts=lock.hosts, plan=plan.digest())
                results = self._run_steps(plan, observation, journal)
            else:
                plan, results = self._locked_run(plan, observation, journal, expected)
            journal.save("plan.json", plan_to_json(plan))
            outcome = RunResult(
                run_id,
                plan,
                results,
                journal.directory,
                interrupted=self._interrupts > 0,
                seconds=time.monotonic() - started,
                stopped=self._stop_reason,
            )
            journal.record("run_ended", sync=True, exit_code=int(outcome.exit_code), stopped=self._stop_reason)
            return outcome
        except InfraError as error:
            journal.record("run_ended", sync=True, error=error.brief)
            raise
        finally:
            journal.close()
            prune(self.settings.runs)

    def lock(self, hosts: Sequence[str], *, of: int) -> RunLock:
        """Takes the run lock on these hosts, a majority of `of`, for runs of other engines. It ends with this one."""
        lock = RunLock(self._connections, self._wire, this_holder(new_run_id()), self.stop)
        lock.acquire(hosts, of=of, observations={})
        return lock

    def interrupt(self) -> None:
        """Handle Ctrl-C or SIGTERM. The first starts no further steps; the second closes the connections."""
        self._interrupts += 1
        self.stop("interrupted")
        if self.is_aborted:
            self._connections.close()

    def stop(self, why: str) -> None:
        """Start no further steps. Running steps end normally."""
        self._stop_reason = self._stop_reason or why
        self._wake.set()

    @property
    def is_aborted(self) -> bool:
        """Whether a second Ctrl-C has closed the connections: operations may still run on the hosts."""
        return self._interrupts > 1

    @property
    def channels(self) -> int:
        return self._connections.channels

    def close(self) -> None:
        self._connections.close()

    def __enter__(self) -> Engine:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    # ------------------------------------------------------------------------------------------------------------

    def _needed_probes(self, targets: Mapping[str, Target]) -> ProbeSet:
        """The probes of all selected and required steps, with all masters if the API or etcd's quorum matters."""
        taken = self._selected.chosen | self._selected.required
        steps = [s for s in self._steps if s.id in taken]
        masters = [m.name for m in self.settings.masters]
        hosts = {s.host for s in steps} | {i.host for s in steps for o in s.operations for i in o.inputs}
        guarded = {p.name for p in self.phases if p.quorum} & {s.phase for s in steps}
        if probe_set(steps, (), ()).api or guarded:
            hosts |= set(masters)
        return probe_set(steps, [h for h in targets if h in hosts], masters)

    def _observe_for_plan(self, more: Mapping[str, frozenset[Probe[Any]]] | None = None) -> Observation:
        self.observation = read_again(self._connections, self._wire, self.observe(more), self.settings.masters)
        return self.observation

    def _plan(self, observation: Observation) -> Plan:
        if self._planned is None or self._planned[0] is not observation:
            settings, chosen = self.settings, self._selected.chosen
            plan = plan_steps(self.phases, observation, cluster=settings.cluster, chosen=chosen, notes=settings.notes)
            if plan.is_empty:
                # No step will run and read again, so "nothing to do" is not proved.
                by_host = {problem.host: problem for problem in reversed(self._unread_steps(observation).values())}
                plan = replace(plan, problems=(*plan.problems, *by_host.values()))
            self._planned = observation, plan
        return self._planned[1]

    def _unread_steps(self, observation: Observation) -> dict[StepId, HostProblem]:
        """The chosen steps with a failed read, on the hosts that responded and at the API of an existing cluster."""
        facts = dict(observation.facts)
        if observation.has_control_plane(master.name for master in self.settings.masters):
            facts[API] = observation.api
        found = {}
        for step in self._steps:
            is_observed = step.id in self._selected.chosen and step.host in facts
            if is_observed and (unread := unread_of(step, facts[step.host])):
                found[step.id] = problem_of(unread_error(unread, step.host), step.host)
        return found

    def _improve_diffs(self, observation: Observation, more: Mapping[str, frozenset[Probe[Any]]]) -> Observation:
        """Query the probes that improve the diffs. A host whose connection is lost keeps its shorter diff."""
        hosts = {h: probes for h, probes in more.items() if h != API}
        api = more.get(API, frozenset())
        if api and observation.api_host:
            hosts[observation.api_host] = hosts.get(observation.api_host, frozenset())
        again = observe_all(self._connections, self._wire, ProbeSet(hosts, api), self.settings.masters, _ignore)
        for host, facts in again.facts.items():
            observation = observation.with_facts(host, facts)
        observation = observation.with_facts(API, again.api)
        for host, probes in more.items():
            unanswered = {p: Unknown("not answered") for p in probes if p not in observation.of(host)}
            observation = observation.with_facts(host, unanswered)
        return observation

    def _nothing_to_do(self, observation: Observation) -> tuple[StepResult, ...]:
        schedule = Schedule(self.phases, chosen=self._selected.chosen, settled=lambda step: True)
        schedule.give_up({p.host: p for p in observation.problems})
        schedule.broken(broken_steps(self.phases, observation, chosen=self._selected.chosen))
        schedule.broken(self._unread_steps(observation))
        while groups := schedule.ready():
            for group in groups:
                schedule.finish(StepResult(step.id, Outcome.OK) for step in group)
        return schedule.ordered_results()

    def _locked_run(
        self, plan: Plan, observation: Observation, journal: Journal, expected: str | None
    ) -> tuple[Plan, tuple[StepResult, ...]]:
        lock = RunLock(self._connections, self._wire, this_holder(journal.run_id), self.stop)
        try:
            observation = lock_and_observe(
                lock, self._connections, self._wire, self._queries, self.settings.masters, plan=plan, before=observation
            )
            self.observation = observation
            plan = self._plan(observation)
            _check_expected(plan, expected)
            journal.record("locked", hosts=lock.hosts, plan=plan.digest())
            return plan, self._run_steps(plan, observation, journal)
        finally:
            lock.release()

    def _run_steps(self, plan: Plan, observation: Observation, journal: Journal) -> tuple[StepResult, ...]:
        masters = {m.name: m for m in self.settings.masters}
        world = LatestFacts(observation)
        exchanges = Exchanges(self._connections, self._wire, world, masters, journal, self._emit)
        program = RunContext(
            journal.run_id,
            self.settings.cluster,
            self._queries,
            {h: tuple(r for s in self._steps if s.host == h for r in s.resources) for h in self._queries.hosts},
            Quorum(frozenset(p.name for p in self.phases if p.quorum), masters),
            stopped=self._wake,
        )
        schedule = Schedule(
            self.phases,
            chosen=self._selected.chosen,
            settled=lambda step: (
                (step.host == API or step.host in observation.facts) and is_settled(step, world.of(step.host))
            ),
            disruptive=frozenset(s.id for s in plan.steps if any(c.disruptive for c in s.changes)),
        )
        schedule.give_up({p.host: p for p in observation.problems})
        schedule.broken(broken_steps(self.phases, observation, chosen=self._selected.chosen))
        try:
            return run_schedule(schedule, program, exchanges, stopped=lambda: self._stop_reason, guard=self._late_guard)
        finally:
            self.observation = world.observation


def _check_expected(plan: Plan, expected: str | None) -> None:
    if expected is not None and plan.digest() != expected:
        raise PlanMoved(
            "The platform has changed since the plan was made",
            cause="A host was changed, or cluster.yaml was edited.",
            remedy="Check the new plan (`mlops-infra plan`) and confirm that one.",
        )
