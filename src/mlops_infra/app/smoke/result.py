"""These types hold the result of a smoke test, whether it is the platform's or an add-on's."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from enum import StrEnum

__all__ = ["Output", "Result", "SmokeCheck", "failed"]

Output = Mapping[str, Sequence[str]]
"""Of the lines `= KIND REST` that a script has printed: every REST of a kind."""


class Result(StrEnum):
    OK = "ok"
    FAILED = "failed"
    SKIPPED = "skipped"


@dataclass(frozen=True, slots=True)
class SmokeCheck:
    """One line of the report. `source`: the hosts that probed."""

    id: str
    title: str
    result: Result
    source: str = ""
    details: str = ""
    cause: str = ""
    remedy: str = ""
    seconds: float = 0.0

    @property
    def is_ok(self) -> bool:
        return self.result is Result.OK


def failed(id: str, title: str, details: str, cause: str, remedy: str, *, source: str = "") -> SmokeCheck:
    return SmokeCheck(id, title, Result.FAILED, source, details[:1500], cause, remedy)
