"""A resource that only some hosts have, depending on what is there."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any

from mlops_infra.core import Change, Facts, Probe
from mlops_infra.resources import Wrapper

__all__ = ["OnlyWhere"]


@dataclass(frozen=True, slots=True)
class OnlyWhere(Wrapper):
    """`holds` reads the answers to `asked`, and says whether the host has the resource."""

    asked: tuple[Probe[Any], ...]
    holds: Callable[[Facts], bool] = field(repr=False)

    def probes(self) -> frozenset[Probe[Any]]:
        return self.resource.probes().union(self.asked)

    def diff(self, facts: Facts) -> Change | None:
        return self.resource.diff(facts) if self.holds(facts) else None
