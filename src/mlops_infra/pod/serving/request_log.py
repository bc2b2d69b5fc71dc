"""Turns the gateway's log into metrics. HAProxy's own have no histogram, and do not tell callers apart."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable
from dataclasses import dataclass
from threading import Lock

from mlops_infra.pod.contract import keys
from mlops_infra.pod.serving.counts import GAVE_UP, PACE_TOKENS, SILENCE, Counts

FORMAT = (
    "%ST %Ta %ts %[var(txn.key)] %[var(txn.answered)] %[var(txn.stream)] %[var(txn.grpc)] "
    "%[var(txn.error_event)] %[var(txn.tokens)] %[date,sub(txn.last_event)] | %ID %HM %HPO"
)
"""HAProxy's format. `Ended` reads the part before the bar, which many lines share. An unset variable is `-`."""
_REQUEST_FOLLOWS = b" | "
SILENCES = "silences"
"""HAProxy answers this command with the seconds since the last event of each open stream."""
FAILED_REQUEST = "failed request"
"""By these words `mlops logs` finds such a line in the helper's log."""
_BUCKETS = (0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10, 30, 120, "+Inf")
_USUAL = (200, GAVE_UP, 500, 502, 503)
_WEBSOCKET = 101
_OF_GRPC = {"0": 200, "1": GAVE_UP, "3": 400, "4": 504, "5": 404, "6": 409, "7": 403, "8": 429, "9": 400, "10": 409}
_OF_GRPC |= {"11": 400, "12": 501, "14": 503, "16": 401}
"""The statuses of HTTP that google/rpc/code.proto gives for those of gRPC. All others are 500."""


@dataclass(frozen=True)
class Ended:
    """A request that has ended. `key` is the Secret's entry with its key, if it had one."""

    status: int
    milliseconds: int
    key: str
    is_left_stream: bool
    is_failed_stream: bool
    tokens: int
    """The events in the stream of a language model, which sends about one for each token."""
    is_hung_stream: bool = False

    @classmethod
    def of_line(cls, line: str) -> Ended:
        """Raises ValueError."""
        sent, milliseconds, ending, key, answered, stream, grpc, error_event, tokens, silence = line.split()
        status, is_stream = int(sent), stream == "1"
        # The first letter says who has broken it off: the client or the server, in lower case by a timeout.
        has_left, is_cut = ending[0] in "Cc", ending[0] in "Ss"
        is_failed_stream = error_event != "-" and status < 400 and not is_cut
        if is_failed_stream:
            status = 500
        elif grpc != "-":
            status = _OF_GRPC.get(grpc, 500)
        elif answered == "-" and has_left:
            status = GAVE_UP
        elif answered == "-" and status < 0:
            status = 502
        elif answered != "-" and status != _WEBSOCKET and status < 400:
            if is_cut:
                status = 502
            elif has_left and not is_stream:
                status = GAVE_UP
        is_left_stream = is_stream and has_left and status < 400
        return cls(
            status=status,
            milliseconds=max(int(milliseconds), 0),
            key=key.removeprefix("-"),
            is_left_stream=is_left_stream,
            is_failed_stream=is_failed_stream,
            tokens=0 if tokens == "-" else int(tokens),
            is_hung_stream=is_left_stream and silence != "-" and int(silence) >= SILENCE,
        )

    @property
    def has_failed(self) -> bool:
        return self.status >= 400 or self.is_hung_stream

    def log_line(self, request: bytes) -> str:
        """Returns the line for `mlops logs`. `request` has its id, its method, and its path without the query."""
        id_, _, asked = request.decode("ascii", errors="replace").partition(" ")
        outcome = "a stream that has fallen silent" if self.is_hung_stream else f"status {self.status}"
        caller = f", caller {keys.caller_of(self.key)}" if self.key else ""
        return f"{FAILED_REQUEST} {id_}: {outcome} after {self.milliseconds} ms{caller}: {asked}"


def _rounded(milliseconds: float) -> int:
    """Keeps two digits, so that a counter of durations stays small."""
    return int(float(f"{milliseconds:.2g}"))


class RequestLog:
    """The requests of one replica since its start."""

    def __init__(self) -> None:
        self._lock = Lock()
        self._statuses = Counter[tuple[str, int]]()
        self._durations, self._successes = Counter[int](), Counter[int]()
        self._milliseconds = self._left_streams = 0
        self._failed_streams = 0
        self._hung_streams = 0
        self._paces = Counter[int]()

    def expect(self, entries: Iterable[str]) -> None:
        """Starts the counters of these keys. Prometheus sees a first failure only if its counter was there before."""
        with self._lock:
            for entry in entries:
                self._statuses.update({(entry, status): 0 for status in _USUAL})

    def add_lines(self, lines: Iterable[bytes]) -> list[str]:
        """Counts these lines of HAProxy's log, and returns what has to be said about them."""
        by_outcome = defaultdict[bytes, list[bytes]](list)
        for line in lines:
            outcome, _, request = line.partition(_REQUEST_FOLLOWS)
            by_outcome[outcome].append(request)
        notices = []
        for outcome, requests in by_outcome.items():
            try:
                ended = Ended.of_line(outcome.decode())
            except ValueError:
                notices.append(f"not counted: {outcome!r}")
                continue
            self.add(ended, len(requests))
            if ended.has_failed:
                notices += map(ended.log_line, requests)
        return notices

    def add(self, request: Ended, count: int) -> None:
        with self._lock:
            self._statuses[request.key, request.status] += count
            # How long a page was open says nothing about the program's speed.
            if request.status == _WEBSOCKET:
                return
            duration = _rounded(request.milliseconds)
            self._durations[duration] += count
            self._milliseconds += request.milliseconds * count
            if request.is_failed_stream:
                self._failed_streams += count
            elif request.is_left_stream:
                self._left_streams += count
                if request.is_hung_stream:
                    self._hung_streams += count
            elif request.status < 400:
                self._successes[duration] += count
                if request.tokens:
                    self._paces[_rounded(request.milliseconds * PACE_TOKENS / request.tokens)] += count

    def counts(self) -> Counts:
        with self._lock:
            statuses = Counter[int]()
            for (_, status), count in self._statuses.items():
                statuses[status] += count
            return Counts(
                statuses,
                self._successes.copy(),
                left_streams=self._left_streams,
                replicas=1,
                stream_readers=1,
                failed_streams=self._failed_streams,
                paces=self._paces.copy(),
                silence_readers=1,
                hung_streams=self._hung_streams,
            )

    def samples(self, labels: str) -> dict[str, float]:
        """Returns the metrics by their names with labels."""
        found: dict[str, float] = {}
        with self._lock:
            for (entry, status), count in self._statuses.items():
                age = keys.OLD if keys.is_old(entry) else ""
                found[f'requests_total{{{labels},caller="{keys.caller_of(entry)}",key="{age}",code="{status}"}}'] = (
                    count
                )
            for bound in _BUCKETS:
                within = (count for duration, count in self._durations.items() if duration <= float(bound) * 1000)
                found[f'seconds_bucket{{{labels},le="{bound}"}}'] = sum(within)
            found[f"seconds_sum{{{labels}}}"] = self._milliseconds / 1000
            found[f"seconds_count{{{labels}}}"] = self._durations.total()
        return found
