"""Compares the predictions of two versions of an MLflow model for the same requests.

The bounds lie between ordinary retrainings and broken models on scikit-learn's data sets, as tried by
tests/unit/client/test_difference_trials.py.
"""

from __future__ import annotations

import math
from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import chain, repeat
from statistics import fmean
from typing import Any

from mlops_infra.pod.serving.chance import Share, chance_at_rate
from mlops_infra.pod.serving.sample import json_in

Vector = tuple[float, ...]
Row = dict[str, Any]
"""The answer for one row of a request. Its values are vectors of numbers, texts, booleans or None."""

_GROSS = 0.3
"""The share of differing answers above which a version is rejected."""
_ORDINARY = 0.12
_UNLIKELY = 0.02
"""With few answers, a version in which the ordinary share differs must do so badly at most so often."""
_LOST_CLASS = 0.9
_FEWEST_OF_A_CLASS = 10

_MOST_CLASSES = 20
_LONGEST_LABEL = 60

# By how much numbers have to differ.
_OF_SPREAD = 0.75
_OF_SIZE = 0.02
_OF_SIZE_IF_FEW = 0.3
_OF_PROBABILITIES = 0.25
_FEW = 10

_MOST_ROWS = 200
_LARGEST = 1e100
"""Larger numbers are only compared for equality, because their sums might overflow."""


@dataclass(frozen=True)
class Differences:
    share: Share
    lost_class: Share | None = None
    """The answers of a class that the new version hardly gives to the same rows any more. It may be a rare one."""

    @property
    def is_large(self) -> bool:
        return self.share.fraction > _GROSS

    @property
    def is_gross(self) -> bool:
        return bool(self.lost_class) or (self.is_large and chance_at_rate(self.share, _ORDINARY) <= _UNLIKELY)

    def __str__(self) -> str:
        text = f"{self.share.bad} of {self.share.total} answers differ from the served version's"
        if self.lost_class and not self.is_large:
            text += f", among them {self.lost_class.bad} of the {self.lost_class.total} of one class"
        return text


def rows_in(body: bytes) -> list[Row]:
    """Returns the rows of an answer of the model server, or evenly spaced ones if there are many."""
    content = json_in(body)
    rows: Any = [content]
    if isinstance(content, dict) and "predictions" in content:
        rows = content["predictions"]
        if not isinstance(rows, list):
            rows = [rows]
    elif isinstance(content, dict) and content.keys() >= {"model_name", "outputs"}:
        rows = _rows_of_tensors(content["outputs"])
    elif content is None:
        rows = []
    return [dict(_fields_of(row, "")) for row in rows[:: len(rows) // _MOST_ROWS + 1]]


def _rows_of_tensors(tensors: list[Any]) -> list[Any]:
    rows = defaultdict[int, Row](dict)
    for tensor in tensors:
        count = max(tensor["shape"][0], 1) if tensor["shape"] else 1
        width = len(tensor["data"]) // count
        for number in range(count):
            rows[number][tensor["name"]] = tensor["data"][number * width : (number + 1) * width]
    return list(rows.values())


def _fields_of(value: Any, name: str) -> Iterator[tuple[str, Any]]:
    numbers = value if isinstance(value, list) else [value]
    if numbers and all(type(number) in (int, float) and abs(number) < _LARGEST for number in numbers):
        yield f"{name}[{len(numbers)}]", tuple(map(float, numbers))
    elif isinstance(value, dict | list):
        for key, item in value.items() if isinstance(value, dict) else enumerate(value):
            yield from _fields_of(item, f"{name}/{key}")
    else:
        yield name, value


def paired(first: list[Row], second: list[Row]) -> list[tuple[Row, Row]]:
    """Returns each row of the first answer with its counterpart, which may be missing."""
    return list(zip(first, chain(second, repeat({})), strict=False))


def unsteady_fields(pairs: Sequence[tuple[Row, Row]]) -> set[str]:
    """Returns those in which two answers of one version differ by more than rounding."""
    return {name for first, second in pairs for name in first if not _is_same(first[name], second.get(name))}


def _is_same(first: Any, second: Any) -> bool:
    if isinstance(first, tuple) and isinstance(second, tuple):
        return math.dist(first, second) <= 1e-3 * math.hypot(*first)
    return bool(first == second)


def compare(pairs: Sequence[tuple[Row, Row]], unsteady: set[str]) -> Differences:
    """Takes the old and the new answer for each row. Free texts are not compared, because any change alters them."""
    columns = defaultdict[str, list[Any]](list)
    for old, _ in pairs:
        for name in old.keys() - unsteady:
            columns[name].append(old[name])
    tolerances = {name: _tolerance_for(values) for name, values in columns.items() if not _is_free_text(values)}
    share = Counter[bool]()
    classes = defaultdict[tuple[str, Any], Counter[bool]](Counter)
    for old, new in pairs:
        differs = {name: _differs(old, new, name, tolerances[name]) for name in old.keys() & tolerances.keys()}
        if differs:
            share[any(differs.values())] += 1
        for name, is_different in differs.items():
            if not tolerances[name]:
                classes[name, old[name]][is_different] += 1
    shares = (Share(counts[True], counts.total()) for counts in classes.values())
    lost = (of_class for of_class in shares if of_class.total >= _FEWEST_OF_A_CLASS and of_class.fraction > _LOST_CLASS)
    return Differences(Share(share[True], share.total()), next(lost, None))


def _is_free_text(values: list[Any]) -> bool:
    return any(isinstance(value, str) and len(value) > _LONGEST_LABEL for value in values)


def _differs(old: Row, new: Row, name: str, tolerance: float) -> bool:
    if name not in new:
        return True
    if isinstance(old[name], tuple):
        return math.dist(old[name], new[name]) > tolerance
    return bool(old[name] != new[name])


def _tolerance_for(values: list[Any]) -> float:
    """Returns how far a new value of this field may be from the old one, and 0 for classes."""
    vectors: list[Vector] = [value for value in values if isinstance(value, tuple)]
    numbers = list(chain.from_iterable(vectors))
    if len(numbers) == len(vectors) and all(number.is_integer() and abs(number) <= _MOST_CLASSES for number in numbers):
        return 0
    centre = [fmean(column) for column in zip(*vectors, strict=True)]
    spread = math.hypot(*(math.dist(vector, centre) for vector in vectors)) / math.sqrt(len(vectors))
    size = fmean(math.hypot(*vector) for vector in vectors)
    # A few answers say little about how far the model's answers are apart.
    least = size * (_OF_SIZE_IF_FEW if len(set(vectors)) < _FEW else _OF_SIZE)
    if all(0 <= number <= 1 for number in numbers):
        least = max(least, _OF_PROBABILITIES)
    return max(_OF_SPREAD * spread, least)
