"""The random values from which the replaced logins of served models are derived. They are no secrets.

The ConfigMap `state` has them in one note, such as `vision=3f9c+0 =77ab`. The empty name is for outside the teams.
"""

from __future__ import annotations

import secrets
from collections.abc import Mapping
from dataclasses import dataclass

__all__ = ["EMPTIED", "FIRST", "SALTS", "Salts", "maybe_restored"]

SALTS = "salts"
EMPTIED = "emptied"
"""The note with the teams whose data was deleted after the last load of a dump."""
FIRST = "0"
"""It stands for the login that has never been replaced."""


@dataclass(frozen=True, slots=True)
class Salts:
    """By team, the salt of its present login, and then those of the old ones that still work."""

    by_team: Mapping[str, tuple[str, ...]]

    @classmethod
    def parse(cls, note: str) -> Salts:
        entries = (entry.partition("=") for entry in note.split())
        return cls({team: tuple(salts.split("+")) for team, _, salts in entries})

    def __str__(self) -> str:
        return " ".join(f"{team}={'+'.join(salts)}" for team, salts in sorted(self.by_team.items()))

    def of(self, team: str) -> tuple[str, ...]:
        return self.by_team.get(team, (FIRST,))

    def with_new(self, team: str) -> Salts:
        return Salts({**self.by_team, team: (secrets.token_hex(8), *self.of(team))})

    def without_old(self, team: str) -> Salts:
        return Salts({**self.by_team, team: self.of(team)[:1]})


def maybe_restored(noted: Mapping[str, str]) -> set[str]:
    """Returns the teams with a salt whose data is not known to be gone. Those without a record were deleted."""
    return Salts.parse(noted.get(SALTS, "")).by_team.keys() - {"", *noted.get(EMPTIED, "").split()}
