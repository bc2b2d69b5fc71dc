"""Address ranges as typed on the command line, converted for cluster.yaml."""

from __future__ import annotations

import re
from collections.abc import Iterable

from mlops_infra.model.sections.ranges import Range

__all__ = ["addresses_in", "completed", "count", "written"]


def completed(words: Iterable[str], network: str | None) -> tuple[Range, ...]:
    """Parses ranges, also in lists with commas or spaces. Raises ValueError with the reason."""
    parts = re.sub(r"\s*+-\s*+", "-", " ".join(" ".join(words).split())).replace(",", " ").split()
    if not parts:
        raise ValueError("no range is given")
    return tuple(Range.parse(part, network) for part in parts)


def written(range_: Range) -> str:
    """The range in the format of cluster.yaml and MetalLB."""
    return str(range_)


def count(range_: Range) -> int:
    return int(range_.last) - int(range_.first) + 1


def addresses_in(range_: Range, limit: int) -> list[str]:
    """The first `limit` addresses."""
    return [str(range_.first + offset) for offset in range(min(count(range_), limit))]
