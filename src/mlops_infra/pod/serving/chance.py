"""The statistical tests of a release. All are one-sided, and assume no distribution."""

from __future__ import annotations

import math
from collections import Counter
from dataclasses import dataclass


@dataclass(frozen=True)
class Share:
    """How many of some requests went wrong."""

    bad: int
    total: int

    @property
    def fraction(self) -> float:
        return self.bad / max(self.total, 1)


def chance_of_share(new: Share, old: Share) -> float:
    """Returns the p-value of Fisher's exact test: how often an equal version gets so many of the bad requests."""
    bad = new.bad + old.bad
    all_ways = _log_binomial(new.total + old.total, bad)
    return sum(
        math.exp(_log_binomial(new.total, own) + _log_binomial(old.total, bad - own) - all_ways)
        for own in range(new.bad, min(bad, new.total) + 1)
    )


def chance_at_rate(seen: Share, rate: float) -> float:
    """Returns the p-value of the binomial test: how often at least so many go wrong, if each does at this rate."""
    return sum(
        math.exp(_log_binomial(seen.total, bad) + bad * math.log(rate) + (seen.total - bad) * math.log(1 - rate))
        for bad in range(seen.bad, seen.total + 1)
    )


def chance_of_durations(new: Counter[int], old: Counter[int]) -> float:
    """Returns the p-value of the Mann-Whitney test: how often an equal version is the slower one in so many pairs.

    This is the normal approximation without a correction for ties. Both make a small p-value larger.
    """
    slower_pairs = 0.0
    faster_old = 0
    for duration in sorted(new.keys() | old.keys()):
        slower_pairs += new[duration] * (faster_old + old[duration] / 2)
        faster_old += old[duration]
    pairs = new.total() * old.total()
    variance = pairs * (new.total() + old.total() + 1) / 12
    return math.erfc((slower_pairs - pairs / 2) / math.sqrt(2 * variance)) / 2


def _log_binomial(total: int, chosen: int) -> float:
    return math.lgamma(total + 1) - math.lgamma(chosen + 1) - math.lgamma(total - chosen + 1)
