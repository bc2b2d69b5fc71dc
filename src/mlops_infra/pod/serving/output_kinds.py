"""The kinds of a model's outputs. Each says when two values differ, and what rounding can do to a value."""

from __future__ import annotations

import math
import re
from collections import Counter
from collections.abc import Hashable, Iterable
from dataclasses import dataclass
from itertools import chain
from statistics import fmean
from typing import Any

from mlops_infra.pod.serving.answer_rows import Ranking, Vector

_MOST_CLASSES = 20
_LONGEST_LABEL = 60
_SHORTEST_EMBEDDING = 32
_MOSTLY = 0.9

# By how much numbers have to differ.
_OF_SPREAD = 0.75
_OF_SIZE = 0.02
_OF_SIZE_IF_FEW = 0.3
_OF_PROBABILITIES = 0.25
_OF_EMBEDDINGS = 0.3
"""Two vectors of length 1 that are so far apart have a cosine of 0.955."""
_FEW = 10
_MOST_RESCALING = 4

# What rounding may do. In bfloat16 it moves the logits of ResNet-50 by up to 3% of their length.
_ROUNDING = 0.04
_ROUNDING_OF_TOLERANCE = 0.25
_NEAR_TIE = 0.1
"""Two scores are nearly tied if they are closer than this share of the largest one."""

# The shares of their words that two texts have in common.
_OF_UNRELATED_TEXTS = 0.3
_OF_ROUNDED_TEXTS = 0.8
_WORD = re.compile(r"[\u0e00-\u0eff\u3040-\u9fff]|\w+")
"""Thai, Lao, Japanese and Chinese have no spaces, so each of their characters counts."""


class Output:
    """An output with classes, such as labels or booleans. The other kinds derive from it."""

    has_classes = True

    def class_of(self, value: Any) -> Hashable:
        return value  # type: ignore[no-any-return]

    def differs(self, old: Any, new: Any) -> bool:
        return bool(old != new)

    def is_rounding(self, first: Any, second: Any) -> bool:
        """Whether two answers of one version are as close as two batches or precisions leave them."""
        return not self.differs(first, second)


class Opaque(Output):
    """Encoded data, such as a picture in base64. Any change alters it, so it counts only if there is nothing else."""

    has_classes = False


class Text(Output):
    """A transcript, a translation or a summary."""

    has_classes = False

    def differs(self, old: Any, new: Any) -> bool:
        return _share_of_common_words(old, new) < _OF_UNRELATED_TEXTS

    def is_rounding(self, first: Any, second: Any) -> bool:
        return _share_of_common_words(first, second) >= _OF_ROUNDED_TEXTS


class Ranked(Output):
    """Labels or documents with their scores. Only the best one counts, because the lower ones often change places."""

    def class_of(self, value: Any) -> Hashable:
        return _best_of(value) if isinstance(value, dict) else super().class_of(value)

    def differs(self, old: Any, new: Any) -> bool:
        if isinstance(old, dict):
            return _is_clearly_worse(self.class_of(new), old)
        return bool(old != self.class_of(new))


class NumberedClass(Output):
    """Small whole numbers. They may also be probabilities that a low precision has rounded to 0 or 1."""

    def differs(self, old: Vector, new: Vector) -> bool:
        return math.dist(old, new) > _ROUNDING


@dataclass(frozen=True)
class Numbers(Output):
    """A number or a vector. A new one may be up to `tolerance` away from the old one."""

    tolerance: float
    has_classes = False

    def differs(self, old: Vector, new: Vector) -> bool:
        return math.dist(old, new) > self.tolerance

    def is_rounding(self, first: Vector, second: Vector) -> bool:
        if len(first) == 1 and isinstance(first[0], int):
            # A counter, or a time in milliseconds, is not rounded.
            return first == second
        rounding = max(_ROUNDING_OF_TOLERANCE * self.tolerance, _ROUNDING * math.hypot(*first))
        return math.dist(first, second) <= min(rounding, self.tolerance)


class Embedding(Numbers):
    """Callers have stored the old vectors, and search them with the new ones. So a new one has to stay close."""


@dataclass(frozen=True)
class ClassScores(Numbers):
    """Probabilities, or numbers that may be logits. With `may_rescale`, a row whose best class stays hardly differs."""

    may_rescale: bool
    has_classes = True

    def class_of(self, value: Vector) -> int:
        return value.index(max(value))

    def differs(self, old: Vector, new: Vector) -> bool:
        if _is_clearly_worse(self.class_of(new), dict(enumerate(old))):
            return True
        if self.may_rescale and self.class_of(new) == self.class_of(old):
            shorter, longer = sorted((math.hypot(*old), math.hypot(*new)))
            if longer <= _MOST_RESCALING * shorter:
                return False
        return super().differs(old, new)


def output_for(name: str, values: list[Any]) -> Output:
    """Returns the kind of a field, by the served version's values."""
    if all(isinstance(value, tuple) for value in values):
        return _output_for_vectors(name, values)
    if any(isinstance(value, dict) for value in values):
        return Ranked()
    long_texts = [value for value in values if isinstance(value, str) and len(value) > _LONGEST_LABEL]
    if name.endswith("/text") or any(" " in text or not text.isascii() for text in long_texts):
        return Text()
    if long_texts or any(isinstance(value, bytes) for value in values):
        return Opaque()
    return Output()


def _output_for_vectors(name: str, vectors: list[Vector]) -> Output:
    width = len(vectors[0])
    if width == 1 and all(float(number).is_integer() and abs(number) <= _MOST_CLASSES for (number,) in vectors):
        return NumberedClass()
    centre = [fmean(column) for column in zip(*vectors, strict=True)]
    spread = math.hypot(*(math.dist(vector, centre) for vector in vectors)) / math.sqrt(len(vectors))
    lengths = [math.hypot(*vector) for vector in vectors]
    size = fmean(lengths)
    # A few answers say little about how far the model's answers are apart.
    tolerance = max(_OF_SPREAD * spread, size * (_OF_SIZE_IF_FEW if len(set(vectors)) < _FEW else _OF_SIZE))
    lowest = min(chain.from_iterable(vectors))
    if lowest >= 0 and max(chain.from_iterable(vectors)) <= 1:
        tolerance = max(tolerance, _OF_PROBABILITIES)
    if width == 1:
        return Numbers(tolerance)
    # The answers for one camera's pictures may be closer to each other than to those in another precision.
    tolerance = max(tolerance, _ROUNDING * size)
    if lowest >= 0 and all(abs(sum(vector) - 1) <= _ROUNDING for vector in vectors):
        return ClassScores(tolerance, may_rescale=False)
    are_normalised = width >= _SHORTEST_EMBEDDING and all(abs(length - 1) <= _ROUNDING for length in lengths)
    if are_normalised or "embedding" in name:
        return Embedding(min(tolerance, _OF_EMBEDDINGS * size))
    if lowest < 0:
        return ClassScores(tolerance, may_rescale=are_varied(vector.index(max(vector)) for vector in vectors))
    return Numbers(tolerance)


def are_varied(classes: Iterable[Hashable]) -> bool:
    """Whether no class has nearly all rows, so that it means something if another version gives the same classes."""
    counts = Counter(classes)
    return max(counts.values()) <= _MOSTLY * counts.total()


def _best_of(ranking: Ranking) -> Hashable:
    best: Hashable = max(ranking, key=ranking.__getitem__)
    return best


def _is_clearly_worse(chosen: Hashable, ranking: Ranking) -> bool:
    """Whether the ranking lacks this label or document, or has a better one that is not nearly tied with it."""
    scores = ranking.values()
    return max(scores) - ranking.get(chosen, -math.inf) > _NEAR_TIE * max(map(abs, scores))


def _share_of_common_words(first: Any, second: Any) -> float:
    if first == second:
        return 1
    one, other = (Counter(_WORD.findall(str(text).lower())) for text in (first, second))
    return 2 * (one & other).total() / max(one.total() + other.total(), 1)
