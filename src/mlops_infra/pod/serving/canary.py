"""Judges a new version by its requests, beside those of the old one."""

from __future__ import annotations

from dataclasses import dataclass

from mlops_infra.pod.serving.counts import GAVE_UP, LONGEST_WAIT, Counts

ENOUGH = 50
_MARGIN, _CHANCE = 0.05, 3
"""By how much its share of failures may be higher, and how many failures beyond that do not end a trial early."""
_FAR_MORE, _FEW = 0.5, 5
_SLOWER, _NOTICEABLE_MS, _FEWEST_DURATIONS = 3, 100, 3
_SHORTEST_HANG = 10


@dataclass(frozen=True, kw_only=True)
class Comparison:
    """The requests of both versions during a trial, and all that the replicas of the old one have had."""

    new: Counts
    old: Counts
    history: Counts
    allows_slower: bool

    @property
    def hang_seconds(self) -> float:
        """The time without an answer after which a request counts as failed."""
        slowest = self.history.quantile(0.99)
        if slowest is None or self.allows_slower:
            return LONGEST_WAIT
        return min(max(_SLOWER * slowest / 1000, _SHORTEST_HANG), LONGEST_WAIT)

    def fault(self, *, is_final: bool) -> str:
        """Returns why the new version is worse, apart from its speed; nothing if it is not."""
        return self._refusals() or self._failures(is_final=is_final) or self._unfinished(is_final=is_final)

    def slowness(self) -> str:
        """Returns how much slower the new version is; nothing if that is acceptable or unknown."""
        old = self.old if self.old.milliseconds.total() >= _FEWEST_DURATIONS else self.history
        new_median, old_median = self.new.quantile(0.5), old.quantile(0.5)
        if self.allows_slower or new_median is None or old_median is None:
            return ""
        is_slower = new_median > max(_SLOWER * old_median, old_median + _NOTICEABLE_MS)
        if is_slower and self.new.milliseconds.total() >= _FEWEST_DURATIONS:
            return f"its median is {new_median} ms, and that of the old version {old_median} ms"
        return ""

    def _refusals(self) -> str:
        new, old = (counts.refused / max(counts.statuses.total(), 1) for counts in (self.new, self.old))
        if self.new.refused >= _FEW and new > old + _FAR_MORE:
            return f"it has refused {self.new.refused} requests (4xx), unlike the old version"
        return ""

    def _failures(self, *, is_final: bool) -> str:
        hanging, old_hanging = (counts.waiting_for(self.hang_seconds) for counts in (self.new, self.old))
        failed, total = self.new.failed + hanging, self.new.accepted + hanging
        allowed = ((self.old.failed + old_hanging) / max(self.old.accepted + old_hanging, 1) + _MARGIN) * total
        if failed <= (allowed if is_final else allowed + _CHANCE):
            return ""
        said = f"{failed} of its {total} requests have failed"
        if gave_up := self.new.statuses[GAVE_UP]:
            said += f"; the callers of {gave_up} have given up"
        if hanging:
            said += f"; {hanging} have had no answer for {self.hang_seconds:.0f} s"
        return said

    def _unfinished(self, *, is_final: bool) -> str:
        """A stream may begin with the status 200, and then hang."""
        new, old = (counts.open_answers + counts.left_streams for counts in (self.new, self.old))
        new_share = new / max(self.new.accepted + self.new.open_answers, 1)
        old_share = old / max(self.old.accepted + self.old.open_answers, 1)
        if is_final and new and self.old.accepted and new_share > old_share + _FAR_MORE:
            return f"it has begun {new} answers without ending them, unlike the old version"
        return ""
