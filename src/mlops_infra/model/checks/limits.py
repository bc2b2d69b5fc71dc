"""The limits for hosts and address ranges. They are checked first: other checks compare each pair."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any

from mlops_infra.model.checks.finding import ConfigFinding
from mlops_infra.model.limits import HOSTS, RANGES

__all__ = ["check_limits"]


def check_limits(document: Mapping[str, Any]) -> Iterator[ConfigFinding]:
    """`document` need not be valid."""
    for section, limit, what in (("hosts", HOSTS, "hosts"), ("metallb", RANGES, "address ranges")):
        if (count := _items(document.get(section))) > limit:
            yield ConfigFinding((section,), f"there are {count:,} {what}, and the limit is {limit:,}", at_key=True)


def _items(value: Any) -> int:
    if isinstance(value, Mapping):
        return sum(map(_items, value.values()))
    return len(value) if isinstance(value, list) else 0
