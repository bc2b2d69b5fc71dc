"""What the gateways of a version have counted, as a release reads it."""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Container
from dataclasses import dataclass, field, replace

from mlops_infra.common.json_types import Json

GAVE_UP = 499
"""The status of a request whose caller has left before the end of its answer, as nginx has it."""
PACE_TOKENS = 100
SILENCE = 10
"""A stream that its caller leaves after so many seconds without an event has hung."""


@dataclass(frozen=True)
class Counts:
    """The requests of some replicas. Each counter has the number of requests for each value."""

    statuses: Counter[int] = field(default_factory=Counter)
    milliseconds: Counter[int] = field(default_factory=Counter)
    """The durations of the successful requests."""
    waiting: Counter[int] = field(default_factory=Counter)
    """The seconds for which requests have had no answer so far."""
    open_answers: int = 0
    """The answers that have begun and not ended, without WebSockets."""
    left_streams: int = 0
    """The streams of events that their callers have ended, which counts as a success."""
    replicas: int = 0
    stream_readers: int = 0
    """The replicas whose gateway reads streams of events, and counts the fields below."""
    failed_streams: int = 0
    """The streams with an error event. They are also among the statuses, as 500."""
    paces: Counter[int] = field(default_factory=Counter)
    """The milliseconds that the successful streams of a language model took for PACE_TOKENS tokens."""
    silence_readers: int = 0
    """The replicas whose gateway times the events of streams, and counts the fields below."""
    hung_streams: int = 0
    """The streams that their callers have left after SILENCE. They are also among `left_streams`."""
    silences: Counter[int] = field(default_factory=Counter)
    """The seconds for which open streams have had no event so far."""

    def __add__(self, other: Counts) -> Counts:
        return Counts(**{name: value + getattr(other, name) for name, value in vars(self).items()})

    def since(self, earlier: Counts) -> Counts:
        return Counts(
            statuses=self.statuses - earlier.statuses,
            milliseconds=self.milliseconds - earlier.milliseconds,
            waiting=self.waiting,
            open_answers=self.open_answers,
            left_streams=max(self.left_streams - earlier.left_streams, 0),
            replicas=self.replicas,
            stream_readers=self.stream_readers,
            failed_streams=max(self.failed_streams - earlier.failed_streams, 0),
            paces=self.paces - earlier.paces,
            silence_readers=self.silence_readers,
            hung_streams=max(self.hung_streams - earlier.hung_streams, 0),
            silences=self.silences,
        )

    @property
    def under_way(self) -> int:
        return self.open_answers + self.waiting.total()

    @property
    def ended(self) -> Counts:
        """These counts without the requests that are under way."""
        return replace(self, waiting=Counter(), open_answers=0, silences=Counter())

    def without(self, statuses: Container[int]) -> Counts:
        others = {status: count for status, count in self.statuses.items() if status not in statuses}
        return replace(self, statuses=Counter(others))

    @property
    def has_read_streams(self) -> bool:
        return self.stream_readers == self.replicas

    @property
    def has_read_silences(self) -> bool:
        return self.silence_readers == self.replicas

    @property
    def has_mostly_paces(self) -> bool:
        return 2 * self.paces.total() > self.milliseconds.total()

    @property
    def refused(self) -> int:
        """The requests that got 4xx, which may be their callers' mistake."""
        return sum(count for status, count in self.statuses.items() if 400 <= status < GAVE_UP)

    @property
    def accepted(self) -> int:
        """The other requests that have ended."""
        return self.statuses.total() - self.refused

    @property
    def failed(self) -> int:
        return sum(count for status, count in self.statuses.items() if status >= GAVE_UP)

    def waiting_for(self, seconds: float) -> int:
        """Returns the number of requests that have had no answer for at least so long."""
        return count_from(self.waiting, seconds)

    def quantile(self, share: float) -> int | None:
        """Returns the milliseconds within which this share of the successful requests has ended, if there are any."""
        return quantile_of(self.milliseconds, share)

    def to_json(self) -> str:
        return json.dumps(vars(self))

    @classmethod
    def from_json(cls, text: bytes) -> Counts:
        return cls.of(json.loads(text))

    @classmethod
    def of(cls, fields: Json) -> Counts:
        """Passes over the fields of later releases."""
        values = {name: value for name, value in fields.items() if name in vars(cls())}
        for name in ("statuses", "milliseconds", "waiting", "paces", "silences"):
            values[name] = counter_of(values.get(name, {}))
        return cls(**values)


def counter_of(counts: Json) -> Counter[int]:
    """Returns a counter that has come through JSON, whose keys are texts."""
    return Counter({int(key): count for key, count in counts.items()})


def count_from(durations: Counter[int], least: float) -> int:
    """Returns how many of the durations are at least so long."""
    return sum(count for duration, count in durations.items() if duration >= least)


def quantile_of(durations: Counter[int], share: float) -> int | None:
    """Returns the duration that this share of them does not exceed, if there are any."""
    wanted = share * durations.total()
    seen = 0
    for duration in sorted(durations):
        seen += durations[duration]
        if seen and seen >= wanted:
            return duration
    return None
