"""Compares the predictions of two versions of a model for the same requests.

The bounds lie between ordinary retrainings and broken models, as tried by tests/unit/client/test_difference_trials.py.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Collection, Hashable, Mapping
from dataclasses import dataclass
from typing import Any

from mlops_infra.pod.serving.answer_rows import LABEL, SCORE, Pair
from mlops_infra.pod.serving.chance import Share, chance_at_rate
from mlops_infra.pod.serving.output_kinds import Embedding, Opaque, Output, are_varied, output_for

_GROSS = 0.3
"""The share of differing answers above which a version is rejected."""
_ORDINARY = 0.12
_UNLIKELY = 0.02
"""With few answers, a version in which the ordinary share differs must do so badly at most so often."""
_LOST_CLASS = 0.9
_FEWEST_OF_A_CLASS = 10


@dataclass(frozen=True)
class Differences:
    share: Share
    lost_class: Share | None = None
    """The answers of a class that the new version hardly gives to the same rows any more. It may be a rare one."""
    may_be_chance: bool = True
    """A retrained classifier changes a few of its answers, but other weights move all embeddings."""

    @property
    def is_large(self) -> bool:
        return self.share.fraction > _GROSS

    @property
    def is_gross(self) -> bool:
        if self.lost_class:
            return True
        return self.is_large and (not self.may_be_chance or chance_at_rate(self.share, _ORDINARY) <= _UNLIKELY)

    def __str__(self) -> str:
        text = f"{self.share.bad} of {self.share.total} answers differ from the served version's"
        if self.lost_class and not self.is_large:
            text += f", among them {self.lost_class.bad} of the {self.lost_class.total} of one class"
        return text


class Repetitions:
    """Tells the random outputs of a version from those that only rounding moves, by its repeated answers."""

    def __init__(self) -> None:
        self._rows = defaultdict[str, set[Hashable]](set)
        self._moved = defaultdict[str, set[Hashable]](set)

    def add(self, pairs: Mapping[Hashable, Pair]) -> None:
        """Takes the first and a later answer for each row. A row has the same key each time."""
        outputs = {name: output_for(name, values) for name, values in _columns_of(pairs.values()).items()}
        for row, (first, later) in pairs.items():
            for name, value in first.items():
                self._rows[name].add(row)
                if name not in later or not outputs[name].is_rounding(value, later[name]):
                    self._moved[name].add(row)

    @property
    def has_moved(self) -> bool:
        return bool(self._moved)

    def unsteady_fields(self) -> set[str]:
        """Returns the random ones. Rounding also changes a class, but only in the few rows with a near tie."""
        unsteady = set()
        for name, moved in self._moved.items():
            rows = len(self._rows[name])
            if len(moved) == rows or len(moved) > max(_GROSS * rows, 1):
                unsteady.add(name)
        return unsteady


def compare(pairs: Collection[Pair], unsteady: set[str]) -> Differences:
    """Takes the old and the new answer for each row."""
    outputs = _outputs_to_compare({name: values for name, values in _columns_of(pairs).items() if name not in unsteady})
    share = Counter[bool]()
    classes = defaultdict[tuple[str, Hashable], Counter[bool]](Counter)
    for old, new in pairs:
        names = old.keys() & outputs.keys()
        differs = {name: name not in new or outputs[name].differs(old[name], new[name]) for name in names}
        if differs:
            share[any(differs.values())] += 1
        for name, is_different in differs.items():
            if outputs[name].has_classes:
                classes[name, outputs[name].class_of(old[name])][is_different] += 1
    shares = (Share(counts[True], counts.total()) for counts in classes.values())
    lost = (of_class for of_class in shares if of_class.total >= _FEWEST_OF_A_CLASS and of_class.fraction > _LOST_CLASS)
    are_embeddings = all(isinstance(output, Embedding) for output in outputs.values())
    return Differences(Share(share[True], share.total()), next(lost, None), may_be_chance=not are_embeddings)


def _columns_of(pairs: Collection[Pair]) -> dict[str, list[Any]]:
    columns = defaultdict[str, list[Any]](list)
    for old, _ in pairs:
        for name, value in old.items():
            columns[name].append(value)
    return columns


def _outputs_to_compare(columns: dict[str, list[Any]]) -> dict[str, Output]:
    outputs = {name: output_for(name, values) for name, values in columns.items()}
    for name, values in columns.items():
        # More training changes how sure a classifier is. If it mostly gives one label, the score is all that it says.
        if name.endswith(LABEL) and are_varied(map(outputs[name].class_of, values)):
            outputs.pop(name.removesuffix(LABEL) + SCORE, None)
    readable = {name: output for name, output in outputs.items() if not isinstance(output, Opaque)}
    return readable or outputs
