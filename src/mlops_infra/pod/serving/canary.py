"""Judges a new version by its requests, beside those of the old one.

A difference rejects it only if it is large enough to matter, and unlikely to be chance.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, replace
from functools import cached_property

from mlops_infra.pod.contract.endpoints import LONGEST_WAIT
from mlops_infra.pod.serving.chance import Share, chance_of_durations, chance_of_share
from mlops_infra.pod.serving.counts import GAVE_UP, PACE_TOKENS, Counts, count_from, quantile_of

_ENOUGH = 50
_WARM_UP = 10
"""The seconds in which a new version may be slow."""
_SHORTEST_HANG = 10

# By how much the new version has to be worse.
_MORE_FAILURES = 0.05
_MORE_REFUSALS = 0.1
_FAR_MORE = 0.5
_SLOWER = 3
_NOTICEABLE_MS = 100
_MORE_SLOW_ONES = 0.1

# The p-values that reject it. A trial is looked at every second, so ending it early needs a far smaller one.
_EARLY = 0.00005
_FINAL = 0.003
_FINAL_IF_ALL_BAD = 0.01

_FLAWLESS = 100
"""An old version without a bad request counts as having had at least so many, or a quiet one would let anything in."""
_UNSEEN_STREAM_ERRORS = Share(15, 100)
"""What is assumed of an old version whose gateway does not read streams."""
_FEWEST_DURATIONS = 3
_MANY_DURATIONS = 30
_FEWEST_SLOW_ONES = 5
_WARM_DURATIONS = 100
"""Among so many, the first requests of replicas that have just started no longer matter."""


@dataclass(frozen=True)
class Difference:
    """A way in which the new version is worse. `chance` is its p-value, and `limit` the one that finally rejects."""

    text: str
    chance: float
    limit: float = _FINAL


@dataclass(frozen=True, kw_only=True)
class Comparison:
    """The requests of both versions during a trial, and those that the replicas of the old one had before it."""

    new: Counts
    old: Counts
    history: Counts
    allows_slower: bool

    @cached_property
    def hang_seconds(self) -> float:
        """The time without an answer after which a request counts as failed."""
        slowest = self.history.quantile(0.99)
        if slowest is None or self.allows_slower:
            return LONGEST_WAIT
        return min(max(_SLOWER * slowest / 1000, _SHORTEST_HANG), LONGEST_WAIT)

    def fault(self, *, is_final: bool) -> str:
        """Returns why the new version is worse, apart from its speed; nothing if it is not."""
        for found in self._faults(is_final=is_final):
            if found.chance <= (found.limit if is_final else _EARLY):
                return found.text
        return ""

    def slowness(self) -> str:
        """Returns how much slower the new version is; nothing if that is acceptable or unknown."""
        return next((found.text for found in self._slownesses() if found.chance <= found.limit), "")

    def clear_slowness(self) -> str:
        """The same, for one of many looks at a version that is watched for long."""
        if self.new.milliseconds.total() < _WARM_DURATIONS:
            return ""
        return next((found.text for found in self._slownesses() if found.chance <= _EARLY), "")

    def doubt(self) -> str:
        """Returns a way in which the new version looks worse, if more requests might show that to be chance."""
        for found in (*self._faults(is_final=True), *self._slownesses()):
            if found.chance > _EARLY:
                return found.text
        return ""

    def has_many_open_answers(self) -> bool:
        return bool(self.new.open_answers and self._unfinished())

    def _faults(self, *, is_final: bool) -> list[Difference]:
        # Errors often come sooner than answers, so the requests under way count in favour of the new version.
        under_way = self.new.under_way
        if is_final and self.new.failed == self.new.accepted:
            under_way = self.new.open_answers + self.new.waiting_for(self.hang_seconds)
        found = [self._refusals(under_way), self._failures(under_way), self._unmatched_stream_errors(), self._silence()]
        if is_final:
            found.append(self._unfinished())
        return [difference for difference in found if difference]

    def _refusals(self, under_way: int) -> Difference | None:
        new = Share(self.new.refused, self.new.statuses.total() + under_way)
        # A version may rightly refuse the requests on which the old one fails.
        unanswered = Share(self.new.refused + self.new.failed, new.total)
        if unanswered.fraction <= _unanswered_share(self.old).fraction + _MORE_REFUSALS:
            return None
        text = f"it has refused {new.bad} of its {new.total} requests (4xx)"
        found = self._higher_share(text, new, _refused_share, _MORE_REFUSALS)
        if found and new.bad == 1:
            # One stray call at night must not stop a release.
            return replace(found, chance=1)
        return found

    def _failures(self, under_way: int) -> Difference | None:
        hanging = self.new.waiting_for(self.hang_seconds)
        failed = self.new.failed + hanging
        if not self.history.has_read_streams:
            failed -= self.new.failed_streams
        new = Share(failed, self.new.accepted + under_way)
        text = f"{new.bad} of its {new.total} requests have failed"
        if self.new.failed_streams and self.history.has_read_streams:
            text += f"; {self.new.failed_streams} were streams with an error event"
        if gave_up := self.new.statuses[GAVE_UP]:
            text += f"; the callers of {gave_up} have given up"
        if hanging:
            text += f"; {hanging} have had no answer for {self.hang_seconds:.0f} s"
        return self._higher_share(text, new, self._failed_share, _MORE_FAILURES)

    def _failed_share(self, counts: Counts) -> Share:
        hanging = counts.waiting_for(self.hang_seconds)
        return Share(counts.failed + hanging, counts.accepted + hanging)

    def _unmatched_stream_errors(self) -> Difference | None:
        """A gateway that reads no streams counts these as successes, so the old version may have some too."""
        new = Share(self.new.failed_streams, self.new.accepted + self.new.open_answers)
        if self.history.has_read_streams or new.fraction <= _FAR_MORE:
            return None
        text = f"{new.bad} of its {new.total} requests have failed as streams with an error event"
        return Difference(text, chance_of_share(new, _UNSEEN_STREAM_ERRORS), _limit_for(new))

    def _silence(self) -> Difference | None:
        new = self._silent_share(self.new)
        text = f"{new.bad} of its {new.total} requests were streams that have fallen silent"
        return self._higher_share(text, new, self._silent_share, _MORE_FAILURES) if self.new.has_read_silences else None

    def _silent_share(self, counts: Counts) -> Share:
        unfinished = _unfinished_share(counts)
        if not counts.has_read_silences:
            return unfinished
        silent = counts.hung_streams + count_from(counts.silences, self.hang_seconds)
        return Share(min(silent, unfinished.total), unfinished.total)

    def _unfinished(self) -> Difference | None:
        """A stream may begin with the status 200, and then hang."""
        if not self.old.accepted:
            return None
        new = _unfinished_share(self.new)
        text = f"it has begun {new.bad} answers without ending them, unlike the old version"
        return self._higher_share(text, new, _unfinished_share, _FAR_MORE)

    def _higher_share(
        self, text: str, new: Share, share_of: Callable[[Counts], Share], margin: float
    ) -> Difference | None:
        old = share_of(self.old)
        if new.fraction <= old.fraction + margin:
            return None
        chance = chance_of_share(new, old)
        # Otherwise both may suffer from something that the history does not know, such as a database that is down.
        if not old.bad:
            earlier = share_of(self.history)
            if not earlier.bad:
                earlier = Share(0, max(earlier.total, _FLAWLESS))
            chance = min(chance, chance_of_share(new, earlier))
        return Difference(text, chance, _limit_for(new))

    def _slownesses(self) -> list[Difference]:
        if self.allows_slower:
            return []
        old = self.old if self.old.milliseconds.total() >= _FEWEST_DURATIONS else self.history
        if self.new.has_mostly_paces and old.has_mostly_paces:
            durations = (self.new.paces, old.paces, self.history.paces)
            unit = f"ms for {PACE_TOKENS} tokens"
        else:
            durations = (self.new.milliseconds, old.milliseconds, self.history.milliseconds)
            unit = "ms"
        return [found for found in (_slower(*durations, unit), _slower_tail(*durations, unit)) if found]


class Trial:
    """Decides when a new version has been watched for long enough. `longest` is the seconds of --canary."""

    def __init__(self, longest: float) -> None:
        self._longest = longest
        self._ended: float | None = None

    def is_over(self, comparison: Comparison, seconds: float) -> bool:
        """Takes a look, so many seconds after the start, and returns whether it is the final one."""
        if self._ended is None:
            if seconds <= self._longest and not _has_seen_enough(comparison, seconds):
                return False
            self._ended = seconds
        if not comparison.new.replicas:
            return False
        # Silence is no success: the requests of the trial have to be answered first, or to count as failed.
        overtime = self.overtime(seconds)
        if overtime > comparison.hang_seconds:
            return True
        return not comparison.new.waiting_for(int(overtime)) and not comparison.has_many_open_answers()

    def overtime(self, seconds: float) -> float:
        """Returns for how long the trial's last requests have been waited for."""
        return 0 if self._ended is None else seconds - self._ended


def _has_seen_enough(comparison: Comparison, seconds: float) -> bool:
    # While most requests are under way, those that have ended are only the fastest.
    if comparison.new.accepted < max(_ENOUGH, comparison.new.under_way) or comparison.doubt():
        return False
    return seconds >= _WARM_UP or not comparison.slowness()


def _limit_for(new: Share) -> float:
    return _FINAL_IF_ALL_BAD if new.bad == new.total else _FINAL


def _refused_share(counts: Counts) -> Share:
    return Share(counts.refused, counts.statuses.total())


def _unanswered_share(counts: Counts) -> Share:
    return Share(counts.refused + counts.failed, counts.statuses.total())


def _unfinished_share(counts: Counts) -> Share:
    # The counts of a trial are differences, which do not add up if a replica has gone meanwhile.
    left = min(counts.left_streams, counts.accepted)
    return Share(counts.open_answers + left, counts.open_answers + counts.accepted)


def _slower(new: Counter[int], old: Counter[int], history: Counter[int], unit: str) -> Difference | None:
    new_median = quantile_of(new, 0.5)
    old_median = quantile_of(old, 0.5)
    if new_median is None or old_median is None or new.total() < _FEWEST_DURATIONS:
        return None
    if new_median <= _tolerated(old_median):
        return None
    if old.total() < min(_MANY_DURATIONS, history.total()):
        old = history
    text = f"its median is {new_median} {unit}, and that of the old version {old_median} ms"
    return Difference(text, chance_of_durations(new, old))


def _slower_tail(new: Counter[int], old: Counter[int], history: Counter[int], unit: str) -> Difference | None:
    """A version may answer most requests as fast as the old one, and many far more slowly."""
    if old.total() < min(_MANY_DURATIONS, history.total()):
        old = history
    usual = quantile_of(old, 0.9)
    if usual is None:
        return None
    limit = _tolerated(usual)
    slow = Share(count_from(new, limit + 1), new.total())
    slow_before = Share(count_from(old, limit + 1), old.total())
    if slow.bad < _FEWEST_SLOW_ONES or slow.fraction <= slow_before.fraction + _MORE_SLOW_ONES:
        return None
    text = (
        f"{slow.bad} of its {slow.total} answers took over {limit} {unit}, and 90% of the old ones at most {usual} ms"
    )
    return Difference(text, chance_of_share(slow, slow_before))


def _tolerated(milliseconds: int) -> int:
    """Returns how long the new version may take where the old one takes so long."""
    return max(_SLOWER * milliseconds, milliseconds + _NOTICEABLE_MS)
