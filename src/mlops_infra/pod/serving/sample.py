"""The requests that a replica remembers for the next release: its latest ones, and the most unusual earlier ones."""

from __future__ import annotations

import csv
import json
import math
import re
from collections import Counter
from collections.abc import Hashable, Iterable, Iterator
from contextlib import suppress
from itertools import islice
from threading import Lock

from mlops_infra.pod.serving.exchange import INVOCATIONS, Request

LARGEST_BODY = 2**18
"""The gateway passes no larger request on to the sample."""
COMMAND = "sample"
"""HAProxy answers it with the requests since the last one: for each a line with its size and path, and its body."""
_REQUESTS_OF_A_KIND = 100
_BYTES_OF_A_KIND = 2 * 2**20
_MOST_VALUES = 500
"""So many values of a request are looked at."""
_LONGEST_CATEGORY = 40
_HEAD = re.compile(rb"(\d+) (.*)\n")
_VERSION_IN_PATH = re.compile(r"/versions/[^/]+(?=/infer$)")


class Sample:
    def __init__(self) -> None:
        self._lock = Lock()
        self._traits: dict[Request, frozenset[int]] = {}
        """The oldest request comes first."""

    def add(self, requests: Iterable[Request]) -> None:
        with self._lock:
            for request in requests:
                self._traits[request] = self._traits.pop(request, frozenset()) or _traits_of(request)
            latest = _first_that_fit(reversed(self._traits))
            earlier = [request for request in self._by_rarity() if request not in latest]
            kept = latest | _first_that_fit(earlier)
            self._traits = {request: traits for request, traits in self._traits.items() if request in kept}

    def oldest_first(self) -> list[Request]:
        with self._lock:
            return list(self._traits)

    def rarest_first(self) -> list[Request]:
        with self._lock:
            return self._by_rarity()

    def _by_rarity(self) -> list[Request]:
        counts = Counter[int]()
        for traits in self._traits.values():
            counts.update(traits)
        latest_first = list(reversed(self._traits))
        return sorted(latest_first, key=lambda request: -sum(1 / counts[trait] for trait in self._traits[request]))


def requests_in(page: bytes) -> Iterator[Request]:
    """Reads HAProxy's answer to COMMAND."""
    start = 0
    while head := _HEAD.match(page, start):
        start = head.end() + int(head[1])
        # A path that names the served version would be refused by every other one.
        path = _VERSION_IN_PATH.sub("", head[2].decode("latin-1").rstrip("/"))
        if request := _request_to(path, page[head.end() : start]):
            yield request


def _request_to(path: str, body: bytes) -> Request | None:
    """No header of a caller is kept, so the body has to show its format."""
    if body.startswith(b"PAR1") and path == INVOCATIONS:
        return Request(path, body, "application/vnd.apache.parquet")
    if json_in(body) is not None:
        return Request(path, body)
    if path == INVOCATIONS:
        return Request(path, body, "text/csv")
    return None


def json_in(body: bytes) -> object:
    """Returns None if it is not JSON."""
    with suppress(ValueError, RecursionError):
        return json.loads(body)
    return None


def _first_that_fit(requests: Iterable[Request]) -> set[Request]:
    fitting = set[Request]()
    room = _BYTES_OF_A_KIND
    for request in requests:
        if len(request.body) <= room and len(fitting) < _REQUESTS_OF_A_KIND:
            fitting.add(request)
            room -= len(request.body)
    return fitting


def _traits_of(request: Request) -> frozenset[int]:
    """Returns the hashes of what may make a model fail on it, such as a category, a gap or a zero in some column."""
    traits: list[Hashable] = [request.path, request.content_type]
    with suppress(csv.Error, RecursionError):
        content = _rows_of_csv(request.body) if request.content_type == "text/csv" else json_in(request.body)
        traits += islice(_traits_in(content, (), is_row=False), _MOST_VALUES)
    return frozenset(map(hash, traits))


def _rows_of_csv(body: bytes) -> list[list[object]]:
    rows = csv.reader(body.decode(errors="replace").splitlines()[:_MOST_VALUES])
    return [[cell if (value := json_in(cell.encode())) is None else value for cell in row] for row in rows]


def _traits_in(value: object, place: tuple[Hashable, ...], *, is_row: bool) -> Iterator[Hashable]:
    if isinstance(value, dict):
        # The Open Inference Protocol has the name of a column beside its values.
        column = str(value.get("name")) if "datatype" in value else ""
        for name, item in value.items():
            yield from _traits_in(item, (*place, column, name), is_row=False)
    elif isinstance(value, list):
        yield place, len(value).bit_length()
        for position, item in enumerate(value):
            yield from _traits_in(item, (*place, position) if is_row else place, is_row=True)
    else:
        yield place, _kind_of(value)


def _kind_of(value: object) -> Hashable:
    if isinstance(value, str):
        return value if len(value) <= _LONGEST_CATEGORY else len(value).bit_length()
    if isinstance(value, int):
        return type(value).__name__, value < 0, value.bit_length()
    if isinstance(value, float) and math.isfinite(value):
        return value == 0, value < 0, value.is_integer(), math.frexp(value)[1] // 2
    return str(value)
