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

from mlops_infra.pod.serving.exchange import JSON, Request

LARGEST_BODY = 16 * 2**20
"""The gateway passes no larger request on to the sample."""
LARGEST_SMALL_BODY = 2**18
BYTES_OF_LARGE_BODIES = 32 * 2**20
"""Larger ones, such as photos, have this room of their own in the gateway and in the sample, and are not parsed."""
HEADERS = ("content-type", "content-encoding", "inference-header-content-length", "accept")
"""Those of a caller's headers that say how to read the body, and how to answer."""
COMMAND = "sample"
"""HAProxy answers it with the requests since the last one. Each has a line with its size and path, a line with the
value of each of HEADERS, and its body."""
_REQUESTS_OF_A_KIND = 100
_BYTES_OF_A_KIND = 2 * 2**20
_MOST_VALUES = 500
"""So many values of a request are looked at."""
_LONGEST_CATEGORY = 40
_HEAD = re.compile(rb"(\d+) (.*)\n" + rb"(.*)\n" * len(HEADERS))
_START_OF_JSON = re.compile(rb'\s*\{\s*["}]')
_EVENT_STREAM = "text/event-stream"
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
            small = [request for request in reversed(self._traits) if not is_large(request)]
            latest = _first_that_fit(small, _BYTES_OF_A_KIND)
            earlier = [request for request in self._by_rarity() if request not in latest and not is_large(request)]
            kept = latest | _first_that_fit(earlier, _BYTES_OF_A_KIND)
            kept |= _first_that_fit(filter(is_large, reversed(self._traits)), BYTES_OF_LARGE_BODIES)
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


def is_large(request: Request) -> bool:
    return len(request.body) > LARGEST_SMALL_BODY


def requests_in(page: bytes) -> Iterator[Request]:
    """Reads HAProxy's answer to COMMAND."""
    start = 0
    while head := _HEAD.match(page, start):
        start = head.end() + int(head[1])
        path, *values = (field.decode("latin-1") for field in head.groups()[1:])
        # A path that names the served version would be refused by every other one.
        path = _VERSION_IN_PATH.sub("", path.rstrip("/"))
        yield _request_to(path, page[head.end() : start], dict(zip(HEADERS, values, strict=True)))


def _request_to(path: str, body: bytes, headers: dict[str, str]) -> Request:
    content_type = headers.pop("content-type")
    if _EVENT_STREAM not in headers["accept"]:
        del headers["accept"]
    needed = tuple((name, value) for name, value in headers.items() if value)
    # One engine takes JSON with curl's default type, and its successor may not.
    if content_type in ("", "application/x-www-form-urlencoded") and not needed and _START_OF_JSON.match(body):
        content_type = JSON
    return Request(path, body, content_type, headers=needed)


def json_in(body: bytes) -> object:
    """Returns None if it is not JSON."""
    with suppress(ValueError, RecursionError):
        return json.loads(body)
    return None


def _first_that_fit(requests: Iterable[Request], room: int) -> set[Request]:
    fitting = set[Request]()
    for request in requests:
        if len(request.body) <= room and len(fitting) < _REQUESTS_OF_A_KIND:
            fitting.add(request)
            room -= len(request.body)
    return fitting


def _traits_of(request: Request) -> frozenset[int]:
    """Returns the hashes of what may make a model fail on it, such as a category, a gap or a zero in some column."""
    traits: list[Hashable] = [request.path, request.media_type, *(name for name, _ in request.headers)]
    content = None
    with suppress(csv.Error, RecursionError):
        if not is_large(request):
            content = _rows_of_csv(request.body) if request.media_type == "text/csv" else json_in(request.body)
        traits += islice(_traits_in(content, (), is_row=False), _MOST_VALUES)
    if content is None:
        traits.append(len(request.body).bit_length())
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
