"""The connections of a run, and the observation of all hosts: one thread per host, one query each."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Iterable, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass
from typing import Any

from mlops_infra.common.waiting import tries
from mlops_infra.core import Emit, Event, EventKind, Facts, HostProblem, Probe, Unknown, https_url
from mlops_infra.engine.errors import LockedOut
from mlops_infra.engine.observation import Observation, ProbeSet, known
from mlops_infra.engine.protocol.observe import ApiEndpoint
from mlops_infra.engine.protocol.wire import Wire
from mlops_infra.errors import InfraError
from mlops_infra.transport import Session, Target, Transport
from mlops_infra.transport.errors import LinkLost, TransportError, TruncatedAnswer

__all__ = [
    "ApiClaim",
    "Connections",
    "Master",
    "in_threads",
    "observe_all",
    "observe_patiently",
    "problem_of",
    "split_answers",
]

MAX_THREADS = 256
QUERIES_AT_ONCE = 3
_CACHE_NOT_READY = "storage is (re)initializing"
"""How an API server refuses the first list of a custom type."""
_CACHE_PAUSES = (0.3, 1.0)


@dataclass(frozen=True, slots=True)
class Master:
    """A control-plane host. `address` and `port` are those of its own API server."""

    name: str
    address: str
    port: int = 6443

    @property
    def endpoint(self) -> ApiEndpoint:
        return ApiEndpoint(server=https_url(self.address, self.port))


def problem_of(error: InfraError, host: str) -> HostProblem:
    return HostProblem(
        host,
        error.brief,
        cause=error.cause or error.details,
        remedy=error.remedy,
        unreachable=isinstance(error, TransportError),
        kind=type(error).__name__,
    )


class Connections:
    """One session per host, opened when it is first needed. A run does not try a failed host again."""

    def __init__(self, transport: Transport, targets: Mapping[str, Target], emit: Emit) -> None:
        self._transport = transport
        self._targets = targets
        self._emit = emit
        self._sessions: dict[str, Session] = {}
        self._failed: dict[str, InfraError] = {}
        self._session_locks = {name: threading.RLock() for name in targets}
        self._batch_locks = {name: threading.Lock() for name in targets}
        self._query_slots = {name: threading.BoundedSemaphore(QUERIES_AT_ONCE) for name in targets}
        self._closed = False
        self.time_scale = max((target.time_scale for target in targets.values()), default=1)

    def batch_lock(self, host: str) -> threading.Lock:
        """Locked while a batch runs: a host runs one at a time."""
        return self._batch_locks[host]

    def query_slots(self, host: str) -> threading.BoundedSemaphore:
        """Limits the queries that run on a host in parallel to its batch: sshd allows ten channels (MaxSessions)."""
        return self._query_slots[host]

    def session(self, host: str) -> Session:
        """The open session. Raises InfraError; if the host failed before, the same error at once."""
        with self._session_locks[host]:
            if self._closed:
                raise LinkLost("the run was stopped", host=host)
            if host in self._failed:
                raise self._failed[host]
            if host not in self._sessions:
                try:
                    self._sessions[host] = self._transport.connect(self._targets[host])
                except InfraError as error:
                    self._failed[host] = error
                    raise
                self._emit(Event(time.time(), EventKind.CONNECTED, host))
            return self._sessions[host]

    def reconnect(self, host: str, *, attempts: int = 1, pause: float = 1.0) -> Session:
        """Replace a session whose connection broke. When that fails the host counts as failed. Raises InfraError."""
        with self._session_locks[host]:
            if (old := self._sessions.pop(host, None)) is not None:
                old.close()
            for is_last in tries([pause] * (attempts - 1)):
                try:
                    return self.session(host)
                except TransportError:
                    if is_last or self._closed:
                        raise
                    self._failed.pop(host, None)
            raise AssertionError("at least one attempt")

    def check_new_connection(self, host: str) -> None:
        """Log in over a new connection and close it again. Raises LockedOut when that fails.

        The run's own connection stays open.
        """
        try:
            self._transport.connect(self._targets[host]).close()
        except TransportError as error:
            raise LockedOut(
                "the host no longer accepts new connections",
                host=host,
                details=f"{error.brief} {error.details}".strip(),
                cause="A network change of this run, e.g. a firewall rule, blocks new SSH connections.",
                remedy="Wait 30 seconds: the host reverts the change by itself. Then: mlops-infra plan",
            ) from error

    @property
    def channels(self) -> int:
        """Channels opened on the current sessions."""
        return sum(s.channels for s in self._sessions.values())

    def close(self) -> None:
        """Close all connections. Running exchanges end with LinkLost."""
        self._closed = True
        for session in list(self._sessions.values()):
            session.close()


class ApiClaim:
    """Decides which master is queried about the API: the first one that connects. If its API server does not respond,
    all others are queried in parallel."""

    def __init__(self, masters: Iterable[Master], probes: frozenset[Probe[Any]]) -> None:
        self._masters = {m.name: m for m in masters}
        self._probes = probes
        self._lock = threading.Lock()
        self._first = ""
        self.host: str | None = None
        self.facts = Facts({p: Unknown("no API server responds") for p in probes})

    def take(self, host: str) -> Master | None:
        """The master, if this host has to query the API; None for all other hosts."""
        with self._lock:
            if self._first or not self._probes or host not in self._masters:
                return None
            self._first = host
            return self._masters[host]

    def others(self) -> tuple[Master, ...]:
        """The masters to query if the first one had no answer; empty if it had one, or if there are no API probes."""
        with self._lock:
            if self.host is not None or not self._probes:
                return ()
            return tuple(m for name, m in self._masters.items() if name != self._first)

    def settle(self, host: str, facts: Facts) -> None:
        """Store the answers of the API from `host`, if it has any."""
        with self._lock:
            if self.host is None and known(facts, self._probes):
                self.host = host
                self.facts = Facts({p: facts.answer(p) for p in self._probes})


def split_answers(facts: Facts, probes: frozenset[Probe[Any]]) -> Facts:
    return Facts({p: a for p, a in facts.items() if p in probes})


def observe_patiently(wire: Wire, session: Session, probes: frozenset[Probe[Any]], api: ApiEndpoint | None) -> Facts:
    """Query one host, and ask again for what its API server refused because its cache was not ready."""
    found = wire.observe(session, probes, api)
    for pause in _CACHE_PAUSES:
        unknown = {probe: answer for probe, answer in found.items() if isinstance(answer, Unknown)}
        refused = frozenset(probe for probe, answer in unknown.items() if _CACHE_NOT_READY in answer.reason)
        if not refused:
            break
        time.sleep(pause)
        found = found.merged(split_answers(wire.observe(session, refused, api), refused))
    return found


def observe_all(
    connections: Connections, wire: Wire, queries: ProbeSet, masters: Iterable[Master], emit: Emit
) -> Observation:
    """Observe all hosts in parallel, with one channel each. Failures become problems, not exceptions."""
    claim = ApiClaim(masters, queries.api)
    facts: dict[str, Facts] = {}
    problems: dict[str, HostProblem] = {}

    def observe(host: str) -> None:
        try:
            facts[host] = _observe_host(connections, wire, host, queries.hosts[host], claim)
            emit(Event(time.time(), EventKind.OBSERVED, host))
        except InfraError as error:
            problems[host] = problem_of(error, host)
            emit(Event(time.time(), EventKind.HOST_FAILED, host, text=error.brief))

    in_threads(observe, queries.hosts)
    _query_other_masters(connections, wire, claim, facts, queries.api)
    return Observation(
        {h: facts[h] for h in queries.hosts if h in facts},
        claim.facts,
        claim.host,
        tuple(problems[h] for h in queries.hosts if h in problems),
    )


def in_threads[Item, Result](work: Callable[[Item], Result], items: Iterable[Item]) -> list[Result]:
    """The results of `work` for all items, with one thread each. When all have ended, the first exception is raised."""
    with ThreadPoolExecutor(MAX_THREADS, thread_name_prefix="host") as pool:
        futures = [pool.submit(work, item) for item in items]
        return [future.result() for future in futures]


def _observe_host(
    connections: Connections, wire: Wire, host: str, probes: frozenset[Probe[Any]], claim: ApiClaim
) -> Facts:
    session = connections.session(host)
    master = claim.take(host)
    api = master.endpoint if master else None
    everything = frozenset(probes | claim.facts.keys()) if master else probes
    try:
        found = observe_patiently(wire, session, everything, api)
    except LinkLost, TruncatedAnswer:
        # An observation changes nothing, so it can be repeated once over a new connection.
        found = observe_patiently(wire, connections.reconnect(host), everything, api)
    if master:
        claim.settle(host, found)
    return split_answers(found, probes)


def _query_other_masters(
    connections: Connections, wire: Wire, claim: ApiClaim, facts: Mapping[str, Facts], probes: frozenset[Probe[Any]]
) -> None:
    """Query the API on all other masters with a kubeconfig, if the first master had no answer."""
    masters = {m.name: m for m in claim.others() if Observation(facts).has_control_plane([m.name])}

    def ask(host: str) -> None:
        with suppress(InfraError):
            claim.settle(host, observe_patiently(wire, connections.session(host), probes, masters[host].endpoint))

    in_threads(ask, masters)
