"""Takes the run lock and observes again: the run applies what is needed after no other run can change the platform."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace

from mlops_infra.core import Facts, Plan
from mlops_infra.engine.connect import Connections, Master, observe_all, split_answers
from mlops_infra.engine.failed_reads import read_again
from mlops_infra.engine.lock import RunLock
from mlops_infra.engine.observation import Observation, ProbeSet, known, probe_set
from mlops_infra.engine.protocol.wire import LockObservation, Wire

__all__ = ["lock_and_observe"]


def lock_and_observe(
    lock: RunLock,
    connections: Connections,
    wire: Wire,
    queries: ProbeSet,
    masters: Sequence[Master],
    *,
    plan: Plan,
    before: Observation,
) -> Observation:
    """Lock the platform, and return a new observation of every host, at the cost of one channel per host.

    The lock is on the masters. Before a control plane exists, it is on every host that the plan changes. Raises the
    errors of `RunLock.acquire`.
    """
    by_name = {m.name: m for m in masters}
    control = _masters_too(connections, wire, queries, masters, before)
    gone = {p.host for p in (*before.problems, *control.problems) if p.unreachable}
    if control.has_control_plane(by_name):
        hosts, of = [m for m in by_name if m not in gone], len(by_name)
    else:
        touched = {s.id.host for s in plan.steps}
        there = [h for h in queries.hosts if h not in gone]
        hosts = [h for h in there if h in touched] or there
        of = len(hosts)
    observations = {h: _lock_observation(h, queries, before, by_name) for h in hosts if h in queries.hosts}
    locked = lock.acquire(hosts, of=of, observations=observations)
    rest = ProbeSet({h: p for h, p in queries.hosts.items() if h not in locked and h not in gone}, frozenset())
    if before.api_host is not None and before.api_host not in locked:
        rest = replace(rest, api=queries.api)
    others = observe_all(connections, wire, rest, masters, lambda event: None)
    facts = {h: split_answers(f, queries.hosts[h]) for h, f in locked.items()} | dict(others.facts)
    api, api_host = (others.api, others.api_host) if rest.api else (before.api, before.api_host)
    if before.api_host is not None and before.api_host in locked:
        api = Facts({p: locked[before.api_host].answer(p) for p in queries.api})
        api_host = before.api_host if known(api, queries.api) else None
    still = tuple(p for p in before.problems if p.host in gone)
    seen = Observation({h: facts[h] for h in queries.hosts if h in facts}, api, api_host, still + others.problems)
    # An API server that has come back since the plan would make it another plan. Its steps read when they start.
    return read_again(connections, wire, seen, masters, with_api=before.api_host is not None)


def _masters_too(
    connections: Connections, wire: Wire, queries: ProbeSet, masters: Sequence[Master], before: Observation
) -> Observation:
    """A run with `--limit` has not always observed the masters, but which hosts are locked depends on them."""
    missing = [m.name for m in masters if m.name not in queries.hosts]
    if not missing:
        return before
    more = observe_all(connections, wire, probe_set((), missing, missing), (), lambda event: None)
    return replace(more, facts={**more.facts, **before.facts})


def _lock_observation(
    host: str, queries: ProbeSet, before: Observation, masters: Mapping[str, Master]
) -> LockObservation:
    if host == before.api_host:
        return LockObservation(queries.hosts[host] | queries.api, masters[host].endpoint)
    return LockObservation(queries.hosts[host])
