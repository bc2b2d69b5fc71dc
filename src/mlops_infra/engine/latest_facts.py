"""The latest facts of a run, shared by its threads."""

from __future__ import annotations

import itertools
import threading
from collections.abc import Iterable, Mapping
from typing import Any

from mlops_infra.core import API, Facts, Probe, Unknown
from mlops_infra.engine.observation import Observation, is_api_probe, known

__all__ = ["LatestFacts"]


class LatestFacts:
    """Thread-safe."""

    def __init__(self, observation: Observation) -> None:
        self._observation = observation
        self._lock = threading.Lock()
        self._api_host = observation.api_host
        self._clock = itertools.count(1)
        self._written: dict[tuple[str, Probe[Any]], int] = {}
        self._asked: dict[tuple[str, Probe[Any]], int] = {}

    @property
    def observation(self) -> Observation:
        with self._lock:
            return self._observation

    @property
    def api_host(self) -> str | None:
        """The master whose API server responded last."""
        with self._lock:
            return self._api_host

    def api_answered(self, host: str | None) -> None:
        with self._lock:
            self._api_host = host

    def of(self, host: str) -> Facts:
        with self._lock:
            return self._observation.of(host)

    def now(self) -> int:
        """A point in the order of this run's queries and writes. Take it before a query is sent, for `learn`."""
        with self._lock:
            return next(self._clock)

    def api_read_since(self, moment: int, probes: Iterable[Probe[Any]]) -> bool:
        """Whether the API has answered each of these probes in a query that was sent after `moment`."""
        with self._lock:
            facts = self._observation.api
            return all(self._asked.get((API, p), 0) > moment and known(facts, [p]) for p in probes)

    def learn(
        self, host: str, facts: Mapping[Probe[Any], Any], *, asked: int, written: Iterable[Probe[Any]] = ()
    ) -> None:
        """Store answers, except those that were `asked` before a write to their subject had ended.

        `written`: the probes whose subjects the same exchange has changed. Answers about the API count for all hosts.
        """

        def scope(probe: Probe[Any]) -> str:
            return API if is_api_probe(probe) else host

        with self._lock:
            newer = {p: a for p, a in facts.items() if self._written.get((scope(p), p), 0) < asked}
            self._asked.update({(scope(p), p): asked for p in newer})
            for probe in written:
                newer.setdefault(probe, Unknown("not queried since the change"))
                self._written[scope(probe), probe] = next(self._clock)
            for where in {host, API}:
                self._observation = self._observation.with_facts(
                    where, {p: a for p, a in newer.items() if scope(p) == where}
                )
