"""Applies a group of steps on one host: computes the changes again, sends one batch, and verifies the result."""

from __future__ import annotations

import itertools
import math
import threading
import time
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from functools import partial
from typing import Any

from mlops_infra.common.waiting import tries
from mlops_infra.core import API, Change, Event, EventKind, Facts, Outcome, Probe, Step, StepId, StepResult, Unknown
from mlops_infra.engine.errors import InDoubt, VerifyFailed, action_failed
from mlops_infra.engine.exchange import Exchanges
from mlops_infra.engine.failed_reads import FailedReads, failed_reads, is_built_in, unread_error, unread_of
from mlops_infra.engine.manifest import manifest_change
from mlops_infra.engine.observation import (
    ADMIN_KUBECONFIG,
    ETCD_MANIFEST,
    MANIFEST,
    ProbeSet,
    is_api_probe,
    known,
    step_probes,
)
from mlops_infra.engine.planner import drift_text
from mlops_infra.engine.protocol.payload import Batch, BatchBusy, BatchResult, Frame
from mlops_infra.engine.protocol.wire import new_nonce
from mlops_infra.engine.quorum import Quorum
from mlops_infra.engine.result import GOOD
from mlops_infra.errors import InfraError
from mlops_infra.resources.api_wait import BUSY
from mlops_infra.transport.errors import LinkLost, TimedOut, TransportError, TruncatedAnswer

__all__ = ["FINAL", "Group", "GroupRun", "RunContext"]

PASSES = 3
"""Batches per group. One batch may change what another resource of the group declares, and what was waited for may not
last, e.g. a pod that fails its probe once."""
PAUSES = (1, 2, 4, 8, 15, 30, 30)
"""Seconds between the reads of an API that does not answer, e.g. because etcd elects a leader while a master joins."""
WRITE_PAUSES = (5, 15, 30)
"""The same for writes."""
API_PATIENCE = 270.0
"""Seconds after which a step starts no further read. An API server that the run has repaired takes minutes to start."""
FINAL = 65
"""The exit status of a write that must not be repeated, whatever its output says."""
_PASSING = (*BUSY, "was refused", "connection refused", "accessor error")
"""Also an API server that restarts, and a type that `kubectl wait` sees before it has a status."""


@dataclass(frozen=True, slots=True)
class RunContext:
    """Values that do not change during a run."""

    run_id: str
    cluster: str
    queries: ProbeSet
    resources: dict[str, tuple[Any, ...]]
    """All resources of a host, from every phase, for the host's manifest."""
    quorum: Quorum
    counter: Callable[[], int] = field(default_factory=lambda: itertools.count(1).__next__)
    given_up: set[Probe[Any]] = field(default_factory=set)
    """The probes of the API that stayed unread during a wait. Later steps ask once for them, and do not wait again."""
    stopped: threading.Event = field(default_factory=threading.Event)
    """Set when the run is to end, e.g. by Ctrl-C."""


@dataclass(slots=True)
class Group:
    """Steps that run together, and the results so far."""

    steps: tuple[Step, ...]
    host: str
    """The host that they run on. For steps of the API it is a master."""
    unfinished: tuple[Step, ...] = ()
    """All steps of that host (or the API) that had not ended when this group started."""
    changed: dict[StepId, list[str]] = field(default_factory=dict)
    results: dict[StepId, StepResult] = field(default_factory=dict)
    started: float = field(default_factory=time.monotonic)

    @property
    def scope(self) -> str:
        """The host whose facts the steps use: their host, or `API`."""
        return self.steps[0].host

    def end(self, step: Step, outcome: Outcome, error: InfraError | None = None) -> None:
        changed = tuple(self.changed.get(step.id, ()))
        texts = (error.brief, error.details, error.cause, error.remedy) if error else ("", "", "", "")
        seconds = time.monotonic() - self.started
        self.results[step.id] = StepResult(step.id, outcome, changed, *texts, seconds=seconds)

    def fail(self, step: Step, error: InfraError) -> None:
        """End this step with the error, and block the following ones."""
        self.end(step, outcome_of(error), error)
        for other in self.steps[self.steps.index(step) + 1 :]:
            if other.id not in self.results:
                self.results[other.id] = StepResult(
                    other.id, Outcome.BLOCKED, brief=f"{step.phase} on {step.host}: {outcome_of(error)}"
                )

    @property
    def failed(self) -> bool:
        return any(r.outcome not in GOOD for r in self.results.values())

    def ordered_results(self) -> list[StepResult]:
        return [self.results[step.id] for step in self.steps]

    def end_rest(self, before: Step | None = None) -> None:
        for step in itertools.takewhile(lambda step: step is not before, self.steps):
            if step.id not in self.results:
                self.end(step, Outcome.CHANGED if self.changed.get(step.id) else Outcome.OK)


def outcome_of(error: InfraError) -> Outcome:
    if isinstance(error, InDoubt | LinkLost | TruncatedAnswer | TimedOut):
        return Outcome.IN_DOUBT
    return Outcome.UNREACHABLE if isinstance(error, TransportError) and error.exit_code == 4 else Outcome.FAILED


def _repeats(wanted: dict[StepId, list[Change]], done: set[str]) -> bool:
    """Whether a resource that was applied still differs."""
    return any(c.resource in done and not c.is_wait for changes in wanted.values() for c in changes)


class GroupRun:
    """The resources of one group."""

    def __init__(self, program: RunContext, exchanges: Exchanges, group: Group) -> None:
        self.program = program
        self.exchanges = exchanges
        self.group = group

    def apply_resources(self) -> None:
        """Apply all resources of the group. Afterwards each is as declared, or the group has failed."""
        done: set[str] = set()
        for _ in range(PASSES):
            wanted = self._diff()
            if not _repeats(wanted, done) and self._repeat_failed_reads(has_work=bool(wanted)):
                wanted = self._diff()
            if not wanted or _repeats(wanted, done):
                break
            if not self._one_batch(wanted):
                return
            done |= {c.resource for changes in wanted.values() for c in changes}
            self._confirm(done)
        self._verify()

    # ------------------------------------------------------------------------------------------------------------

    def _diff(self) -> dict[StepId, list[Change]]:
        facts = self.exchanges.world.of(self.group.scope)
        found = {s.id: [c for r in s.resources if (c := r.diff(facts)) is not None] for s in self.group.steps}
        return {step: changes for step, changes in found.items() if changes}

    def _unread(self, facts: Facts, *, has_work: bool = False) -> FailedReads:
        """The failed reads that matter now. Those of custom types may need the work of this group first."""
        failed = {probe: reason for step in self.group.steps for probe, reason in unread_of(step, facts).items()}
        return {probe: reason for probe, reason in failed.items() if not has_work or is_built_in(probe)}

    def _repeat_failed_reads(self, *, has_work: bool) -> bool:
        """Reads until the group has its answers, or raises InfraError. Returns whether any was missing.

        Without this, a list that could not be read would count as empty, and be written without its entries.
        """
        if not self._unread(self.exchanges.world.of(self.group.scope)):
            return False
        self.read_until_answered(partial(self._unread, has_work=has_work), self.probes())
        # Those of custom types are left. The API refuses the first reads of a type that was just defined.
        self.read_briefly(frozenset(self._unread(self.exchanges.world.of(self.group.scope))))
        return True

    def _differing(self, applied: set[str]) -> frozenset[Probe[Any]]:
        """The probes of those `applied` resources that the latest facts do not show as declared."""
        facts = self.exchanges.world.of(self.group.scope)
        resources = (r for s in self.group.steps for r in s.resources if r.id in applied and r.diff(facts) is not None)
        return frozenset(probe for resource in resources for probe in resource.probes())

    def _unanswered(self, probes: Iterable[Probe[Any]]) -> list[str]:
        """Why some of these probes have no answer; empty if all have one."""
        facts = self.exchanges.world.of(self.group.scope)
        return sorted({a.reason or "no answer" for p in probes if isinstance(a := facts.answer(p), Unknown)})

    def _confirm(self, applied: set[str]) -> None:
        """Read again what seems to differ after it was applied: once, and from the API until all of it is answered."""
        for pause in (0, *PAUSES) if self.group.scope == API else (0,):
            probes = self._differing(applied)
            if not probes or (pause and not self._unanswered(probes)):
                return
            time.sleep(pause * self.exchanges.connections.time_scale)
            if self.group.scope == API:
                self._ask_masters(self.group.host, probes)
            else:
                self.observe_again()
                self.refresh_api(probes)

    def _one_batch(self, wanted: dict[StepId, list[Change]]) -> bool:
        """Send one batch. False when the group has failed."""
        try:
            self.program.quorum.check_changes(self.group.steps, wanted, self.exchanges)
            if self.group.steps[0].needs_new_connection:
                self.exchanges.connections.check_new_connection(self.group.host)
            try:
                result = self._send(wanted)
            except (LinkLost, TruncatedAnswer, BatchBusy) as error:
                self._recover(error)
                wanted = self._diff()
                if not wanted:
                    return True
                result = self._send(wanted)
        except InfraError as error:
            self._fail_all(wanted, error)
            return False
        if (failed := result.failure) is not None:
            self._attribute(wanted, result, failed)
            return False
        self._keep(wanted)
        return True

    def _recover(self, error: InfraError) -> None:
        """A batch may still be running on the host: wait for its end, then observe what is left to do."""
        if not isinstance(error, BatchBusy):
            self.exchanges.connections.reconnect(self.group.host)
        self.exchanges.wait_until_idle(self.group.host, self.group.steps[0].id)
        self.observe_again()
        self._repeat_failed_reads(has_work=True)

    def _send(self, wanted: dict[StepId, list[Change]]) -> BatchResult:
        world, group = self.exchanges.world, self.group
        changes = [c for step in group.steps for c in wanted.get(step.id, ())]
        changed = {c.resource for c in changes}
        if group.scope != API:
            facts = world.of(group.host)
            ours = [r for r in self.program.resources[group.host] if r.id in changed or r.diff(facts) is None]
            changes.append(
                manifest_change(facts, ours, run_id=self.program.run_id, cluster=self.program.cluster),
            )
        names = ", ".join(step.phase for step in group.steps if step.id in wanted)
        written = {p for step in group.steps for r in step.resources if r.id in changed for p in r.probes()}
        pauses = WRITE_PAUSES if group.scope == API else ()
        for _ in tries(pause * self.exchanges.connections.time_scale for pause in pauses):
            # All of it each time: the facts do not show which actions of a change are left.
            result = self.send(self.batch(names, tuple(changes)), group.steps[0].id, written)
            failed = result.failure
            is_write = failed and any(c.resource == failed.resource and not c.is_wait for c in changes)
            if not (failed and is_write and failed.rc != FINAL and any(word in failed.output for word in _PASSING)):
                break
        return result

    def send(self, batch: Batch, step: StepId, written: Iterable[Probe[Any]]) -> BatchResult:
        """Send a batch, and store its answers. `written`: the probes whose answers it changes."""
        world = self.exchanges.world
        asked = world.now()
        result = self.exchanges.send(self.group.host, batch, step)
        world.learn(self.group.scope, result.facts, asked=asked, written=result.facts.keys() & written)
        if self.group.scope == API and result.facts:
            world.api_answered(self.group.host if known(result.facts, result.facts) else None)
        return result

    def batch(self, title: str, changes: tuple[Change, ...] = (), **more: Any) -> Batch:
        """A batch of this group. Its verification also queries what the host's other unfinished steps need."""
        master = self.exchanges.masters.get(self.group.host)
        through_api = self.group.scope == API and master is not None
        return Batch(
            id=f"{self.program.run_id}-{self.program.counter()}",
            nonce=new_nonce(),
            changes=changes,
            verify=self.probes(),
            detached=more.pop("detached", False),
            title=title,
            api=master.endpoint if through_api and master else None,
            **more,
        )

    def probes(self) -> frozenset[Probe[Any]]:
        """The probes of all steps on this host that have not ended, so that one exchange answers them all."""
        queries: set[Probe[Any]] = set()
        for step in (*self.group.unfinished, *self.group.steps):
            queries |= step_probes(step)
        if self.group.scope == API:
            return frozenset(queries)
        always: set[Probe[Any]] = {MANIFEST, ADMIN_KUBECONFIG, ETCD_MANIFEST}
        always &= self.program.queries.hosts[self.group.host]
        return frozenset(p for p in queries | always if not is_api_probe(p))

    def observe_again(self) -> None:
        """Observe the host without changing anything."""
        self.exchanges.observe(self.group.host, self.probes(), api=self.group.scope == API)

    def refresh_api(self, probes: Iterable[Probe[Any]]) -> Facts:
        """Query the API probes of a host's step on a master that responds, in a separate exchange.

        If no API server has responded in this run they stay unknown, and the files on the host decide.
        """
        queries = frozenset(p for p in probes if is_api_probe(p))
        host = self.exchanges.world.api_host
        return self._ask_masters(host, queries) if queries and host and self.group.scope != API else Facts()

    def read_until_answered(self, unread_in: Callable[[Facts], FailedReads], probes: frozenset[Probe[Any]]) -> None:
        """Queries `probes` until `unread_in` finds no failed read. Raises InfraError if that takes too long."""
        if self.group.scope != API:
            self._read(probes)
            if unread := self._read_after_pauses(unread_in, probes, PAUSES[:2], math.inf):
                raise unread_error(unread, self.group.host)
            return
        world = self.exchanges.world
        given_up = self.program.given_up
        self._read(probes)
        unread = unread_in(world.of(API))
        if unread.keys() - given_up:
            patience = API_PATIENCE * self.exchanges.connections.time_scale
            note = f"waiting up to {patience:.0f} s for the API: {unread_error(unread, API).brief}"
            self.exchanges.emit(Event(time.time(), EventKind.NOTE, self.group.host, self.group.steps[0].id, note))
            unread = self._read_after_pauses(unread_in, probes, PAUSES * 3, API_PATIENCE)
        failed = failed_reads(world.of(API), probes)
        given_up.difference_update(probes - failed.keys())
        if not unread:
            return
        given_up.update(failed)
        if world.api_host is not None:
            raise unread_error(unread, self.group.host)
        details = "\n".join(sorted(set(unread.values())))
        raise InfraError("no API server responds", host=self.group.host, details=details, remedy="mlops-infra status")

    def read_briefly(self, probes: frozenset[Probe[Any]]) -> None:
        """Repeats the failed reads among these probes of the API for a short time. They may stay unanswered."""
        unread_in = partial(failed_reads, probes=probes - self.program.given_up)
        self._read_after_pauses(unread_in, probes, PAUSES[:4], sum(PAUSES[:5]))

    def _read_after_pauses(
        self,
        unread_in: Callable[[Facts], FailedReads],
        probes: frozenset[Probe[Any]],
        pauses: Iterable[float],
        patience: float,
    ) -> FailedReads:
        """Reads after each pause, for up to `patience` seconds or until the run is stopped. Returns what is unread."""
        world = self.exchanges.world
        scale = self.exchanges.connections.time_scale
        deadline = time.monotonic() + patience * scale
        for pause in pauses:
            left = deadline - time.monotonic()
            if left < 0 or not unread_in(world.of(self.group.scope)):
                break
            if self.program.stopped.wait(min(pause * scale, left)):
                break
            self._read(probes)
        return unread_in(world.of(self.group.scope))

    def _read(self, probes: frozenset[Probe[Any]]) -> None:
        if self.group.scope == API:
            self._ask_masters(self.group.host, probes)
        else:
            self.exchanges.observe(self.group.host, probes)

    def _ask_masters(self, host: str, queries: frozenset[Probe[Any]]) -> Facts:
        # That API server may have stopped since, e.g. because this run has removed its master.
        others = (m for m in self.exchanges.masters if m != host and m in self.exchanges.world.observation.facts)
        for master in (host, *others):
            if known(found := self.exchanges.observe(master, queries, api=True), queries):
                break
        return found

    def forget_api(self, probes: Iterable[Probe[Any]]) -> None:
        """Mark answers of the API as unknown after an operation. They are queried again when they are needed."""
        world = self.exchanges.world
        world.learn(API, {}, asked=world.now(), written=filter(is_api_probe, probes))

    def _keep(self, wanted: dict[StepId, list[Change]]) -> None:
        self.refresh_api(p for s in self.group.steps if s.id in wanted for r in s.resources for p in r.probes())
        for step, changes in wanted.items():
            self.group.changed.setdefault(step, []).extend(c.resource for c in changes)

    def _verify(self) -> None:
        left = self._diff()
        for step in self.group.steps:
            if step.id in left and step.id not in self.group.results:
                self.group.fail(step, self._not_as_declared(left[step.id]))
                return

    def _not_as_declared(self, changes: list[Change]) -> VerifyFailed:
        first, host = changes[0], self.group.host
        if reasons := self._unanswered(self._differing({first.resource})):
            return VerifyFailed(
                f"{first.title} was applied without an error, but the result could not be read",
                host=host,
                details="\n".join(reasons),
                remedy="Run again: finished work is recognised. `mlops-infra doctor` checks the hosts and the API.",
            )
        if first.is_wait:
            brief = f"{first.title}: this was true for a moment only"
            return VerifyFailed(brief, host=host, details=drift_text(changes), remedy="mlops-infra doctor")
        return VerifyFailed(
            f"{first.title} is still not as declared, although it was applied without an error",
            host=host,
            details=drift_text(changes),
            remedy="Run again. If `mlops-infra plan` still shows it then, look for another program that writes it.",
        )

    def _fail_all(self, wanted: dict[StepId, list[Change]], error: InfraError) -> None:
        """It is unknown which changes the batch has made: every step with changes gets the error."""
        for step in self.group.steps:
            if step.id in wanted:
                self.group.end(step, outcome_of(error), error)
        first = next(step for step in self.group.steps if step.id in wanted)
        self.group.fail(first, error)

    def _attribute(self, wanted: dict[StepId, list[Change]], result: BatchResult, failed: Frame) -> None:
        """Assign a failure to its step. Earlier steps succeeded, or are blocked if their handlers did not run."""
        done = {f.resource for f in result.frames if f.kind == "action" and f.outcome == "ok"} - {failed.resource}
        skipped = {f.resource for f in result.frames if f.kind == "handler" and f.outcome == "skipped"}
        for step in self.group.steps:
            changes = wanted.get(step.id, [])
            self.group.changed[step.id] = [c.resource for c in changes if c.resource in done and not c.is_wait]
        error = action_failed(failed, self.group.host, failed.output, self.exchanges.journal.directory)
        for step in self.group.steps:
            changes = wanted.get(step.id, [])
            if any(failed.resource == c.resource or failed.resource in {h.id for h in c.notifies} for c in changes):
                self.group.fail(step, error)
                return
            if any(h.id in skipped for c in changes for h in c.notifies):
                why = f"its restarts did not run, because {failed.title} failed; the next run does them"
                self.group.end(step, Outcome.BLOCKED, InfraError(why, host=self.group.host))
            else:
                self.group.end(step, Outcome.CHANGED if changes else Outcome.OK)
        self.group.fail(self.group.steps[-1], error)
