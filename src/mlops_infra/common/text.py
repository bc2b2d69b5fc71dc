"""Lists and counts, as messages write them."""

from __future__ import annotations

from collections.abc import Iterable


def some_of(names: Iterable[str], most: int = 5, separator: str = ", ") -> str:
    """Returns the first few names, and the number of the others."""
    listed = list(names)
    shown = separator.join(listed[:most])
    return shown if len(listed) <= most else f"{shown} and {len(listed) - most} more"


def first_lines(lines: Iterable[str], most: int, rest: str = "and {} more") -> list[str]:
    """Returns the first few lines, and then `rest` with the number of the others, if there are any."""
    listed = list(lines)
    if len(listed) <= most:
        return listed
    return [*listed[:most], rest.format(len(listed) - most)]


def count_of(number: int, noun: str) -> str:
    """Returns a number with its noun, such as `1 host` or `3 hosts`."""
    return f"{number} {noun}{'' if number == 1 else 's'}"
