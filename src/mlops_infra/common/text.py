"""Lists and counts, as messages write them."""

from __future__ import annotations

from collections.abc import Iterable


def some_of(names: Iterable[str], most: int = 5, separator: str = ", ") -> str:
    """Returns the first few names, and the number of the others."""
    listed = list(names)
    shown = separator.join(listed[:most])
    return shown if len(listed) <= most else f"{shown} and {len(listed) - most} more"
