"""The requests of an endpoint by version. Its watcher counts them, and `mlops ps` and the page show them."""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Collection, Iterable
from dataclasses import dataclass, field, replace
from typing import TypeGuard

from mlops_infra.common.json_types import Json
from mlops_infra.pod.serving.counts import Counts, counter_of, quantile_of

TRAFFIC = "mlops/traffic"
"""The annotation of a watcher's Deployment with the `Ledger`."""
SLOT = 300
HOUR = 3600
DAY = 86400
_RECENT = 2000
"""A version is known by at least so many of its latest requests, and by at most about twice as many."""


@dataclass(frozen=True)
class Slot:
    """The requests that have ended in some time. `milliseconds` has the durations of the successful ones."""

    requests: int = 0
    refused: int = 0
    failed: int = 0
    milliseconds: Counter[int] = field(default_factory=Counter)

    def __add__(self, other: Slot) -> Slot:
        return Slot(**{name: value + getattr(other, name) for name, value in vars(self).items()})

    @property
    def p50(self) -> int | None:
        return quantile_of(self.milliseconds, 0.5)

    @property
    def p95(self) -> int | None:
        return quantile_of(self.milliseconds, 0.95)

    def condensed(self) -> Slot:
        """Returns it with only two durations, which have the same p50 and p95. An annotation has little room."""
        return replace(self, milliseconds=Counter(filter(_is_known, (self.p50, self.p95))))


def _is_known(duration: int | None) -> TypeGuard[int]:
    return duration is not None


@dataclass
class Tally:
    """The requests of one version: the latest ones in full, and those of the last day by the start of their slot."""

    earlier: Counts = field(default_factory=Counts)
    latest: Counts = field(default_factory=Counts)
    slots: dict[int, Slot] = field(default_factory=dict)
    crashes: int = 0
    """The most that the program of one replica has had."""

    @property
    def recent(self) -> Counts:
        return self.earlier + self.latest

    def add(self, ended: Counts) -> None:
        # Refusals must not displace the answers, because anybody can cause them.
        if self.latest.accepted >= _RECENT:
            self.earlier = self.latest
            self.latest = Counts()
        self.latest += ended

    def add_to_slot(self, ended: Counts, now: float) -> None:
        start = int(now // SLOT * SLOT)
        added = Slot(ended.statuses.total(), ended.refused, ended.failed, ended.milliseconds)
        self.slots[start] = self.slots.get(start, Slot()) + added

    def last_hour(self, now: float) -> Slot:
        return sum((slot for start, slot in self.slots.items() if start > now - HOUR), Slot())

    def age_slots(self, now: float) -> None:
        self.slots = {start: slot for start, slot in self.slots.items() if start > now - DAY}
        for start, slot in self.slots.items():
            if start < now - HOUR:
                self.slots[start] = slot.condensed()


class Ledger:
    """The tallies of an endpoint's versions, which outlast replicas and their restarts."""

    def __init__(self, text: str = "") -> None:
        stored = json.loads(text or "{}")
        self.versions = {version: _tally_of(fields) for version, fields in stored.get("versions", {}).items()}
        self.unread: list[str] = stored.get("unread", [])
        """The ready replicas that could not be asked at the last look."""
        self._statuses = {pod: counter_of(statuses) for pod, statuses in stored.get("pods", {}).items()}
        self._last_looks: dict[str, Counts] = {}

    def to_json(self) -> str:
        stored = {"versions": self.versions, "pods": self._statuses, "unread": self.unread}
        return json.dumps(stored, default=vars, separators=(",", ":"))

    def tally_of(self, version: str) -> Tally:
        return self.versions.setdefault(version, Tally())

    def recent_with_open(self, version: str) -> Counts:
        """Returns a version's recent requests, with all that were open in the endpoint at the last look."""
        under_way = sum(counts.under_way for counts in self._last_looks.values())
        return replace(self.tally_of(version).recent, open_answers=under_way)

    def add_look(self, pod: str, version: str, counts: Counts, now: float, *, is_young: bool) -> None:
        """Adds what a replica has counted since the last look. At a first look, only a young one's time is known."""
        is_known = pod in self._statuses
        statuses = self._statuses.get(pod, Counter())
        if not is_known or statuses - counts.statuses:
            # A helper that has restarted counts from zero.
            earlier = Counts()
        else:
            # After the watcher's own restart only the statuses are known, so the durations in between are left out.
            earlier = self._last_looks.get(pod) or replace(counts, statuses=statuses)
        self._statuses[pod] = counts.statuses
        self._last_looks[pod] = counts
        ended = counts.since(earlier).ended
        if ended.statuses:
            self.tally_of(version).add(ended)
            if is_known or is_young:
                self.tally_of(version).add_to_slot(ended, now)

    def keep_only(self, pods: Collection[str], versions: Iterable[str], now: float) -> None:
        """Forgets other replicas. Of other versions it keeps only the slots, for a day."""
        self._statuses = {pod: statuses for pod, statuses in self._statuses.items() if pod in pods}
        self._last_looks = {pod: counts for pod, counts in self._last_looks.items() if pod in pods}
        for tally in self.versions.values():
            tally.age_slots(now)
        for version in self.versions.keys() - set(versions):
            if slots := self.versions[version].slots:
                self.versions[version] = Tally(slots=slots)
            else:
                del self.versions[version]


def _tally_of(fields: Json) -> Tally:
    slots = {
        int(start): Slot(slot["requests"], slot["refused"], slot["failed"], counter_of(slot["milliseconds"]))
        for start, slot in fields["slots"].items()
    }
    return Tally(Counts.of(fields["earlier"]), Counts.of(fields["latest"]), slots, fields["crashes"])
