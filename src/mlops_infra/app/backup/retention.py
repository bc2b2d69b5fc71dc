"""Which bundles retention removes: one rule for this machine and for every copy destination.

The masters' timer has the same rule in shell (templates/backup/retention.sh.j2); a test compares the two.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from datetime import datetime, timedelta
from itertools import pairwise

from mlops_infra.app.backup.store import CA_DIGITS, Stored, newest_first
from mlops_infra.model.sections.backup import BackupSettings

__all__ = ["CLOCK_TOLERANCE", "Expired", "RetentionRule", "clocks_differ"]

CLOCK_TOLERANCE = timedelta(hours=1)
"""Clocks that differ by more than this are not believed. A snapshot takes half an hour at the most."""


@dataclass(frozen=True, slots=True)
class Expired:
    """`removable`: bundles to remove. `refused`: why none is removed although there are more than `keep`; else empty.
    `unmarked`: bundles of this cluster's name without a CA in their names, made by older versions: they stay."""

    removable: tuple[Stored, ...] = ()
    refused: str = ""
    unmarked: tuple[Stored, ...] = ()


@dataclass(frozen=True, slots=True)
class RetentionRule:
    """The newest `settings.keep` bundles of this cluster and CA stay; with `remove_by_age` only those of them that
    are not too old, and the newest. `ca`: sha256 of the CA."""

    cluster: str
    ca: str
    settings: BackupSettings
    now: datetime
    is_confirmed: bool = False
    """A person sees the list before anything is removed."""

    def expired(self, found: Iterable[Stored], good: str = "") -> Expired:
        """`good`: the file name of a bundle that was verified; it stays too.

        Nothing is removed while the clock is in doubt: when a bundle is dated in the future, or when the newest one
        apart from `good` is more than `keep_days` old.
        """
        named = newest_first(one for one in found if one.cluster == self.cluster)
        unmarked = tuple(one for one in named if not one.ca)
        ours = [one for one in named if one.ca and one.ca == self.ca[:CA_DIGITS]]
        old = self._too_old(ours) if self.settings.remove_by_age else []
        over = (one for nth, one in enumerate(ours) if nth >= self.settings.keep or one in old)
        removable = tuple(one for one in over if one.path.name != good)
        if removable and (refused := self._doubt([one for one in ours if one.path.name != good])):
            return Expired((), refused, unmarked)
        return Expired(removable, "", unmarked)

    def _too_old(self, ours: list[Stored]) -> list[Stored]:
        """A gap of more than `keep_days` may be a jump of the clock: only a person removes what is before it."""
        old = []
        for newer, one in pairwise(ours):
            if newer.created - one.created > self.now - self._early and not self.is_confirmed:
                break
            old += [one] if one.created < self._early else []
        return old

    @property
    def _early(self) -> datetime:
        # Python's dates begin in the year 1.
        return self.now - timedelta(days=min(self.settings.keep_days, 700_000))

    def _doubt(self, others: list[Stored]) -> str:
        newest = others[0]
        if newest.created > self.now + CLOCK_TOLERANCE:
            return f"{newest.path.name} is dated in the future"
        if newest.created < self._early:
            return f"{newest.path.name}, the newest earlier bundle, is more than {self.settings.keep_days} days old"
        return ""


def clocks_differ(host: str, created: datetime, now: datetime) -> str:
    """Why the clock of `host`, which dated a bundle `created` just now, or the one here is wrong; empty: they agree."""
    if abs(created - now) <= CLOCK_TOLERANCE:
        return ""
    return f"{host} has the time {created:%Y-%m-%d %H:%M} UTC, and this machine {now:%Y-%m-%d %H:%M} UTC"
