"""Durations and moments, as options take them and as messages write them."""

from __future__ import annotations

import re
import time
from decimal import Decimal

UNITS = {
    "y": Decimal(365 * 86400),
    "w": Decimal(7 * 86400),
    "d": Decimal(86400),
    "h": Decimal(3600),
    "min": Decimal(60),
    "m": Decimal(60),
    "s": Decimal(1),
    "ms": Decimal("0.001"),
    "us": Decimal("0.000001"),
}
"""The seconds of each unit."""
HOW_TO_WRITE = "Write at least one whole second with its unit, such as 30s, 1h30m, 1.5h, 2d or 2w. `m` means minutes."
"""The remedy for an option whose value is not a duration."""
_PART = r"(\d{1,20}(?:\.\d{1,9})?) ?([a-z]{1,3}) ?"


def parse_duration(text: str) -> int | None:
    """Returns the seconds of a duration such as `90s`, `1h30m` or `1.5d`. None unless it is a whole number of them."""
    seconds = parse_exact_duration(text)
    if seconds is None or seconds != int(seconds):
        return None
    return int(seconds)


def parse_exact_duration(text: str) -> Decimal | None:
    """Returns the seconds of a duration, also of one such as `500ms`, and None for other text."""
    parts = re.findall(_PART, text)
    if not parts or re.sub(_PART, "", text).strip() or looks_like_months(text):
        return None
    if any(unit not in UNITS for _, unit in parts):
        return None
    return sum((Decimal(number) * UNITS[unit] for number, unit in parts), Decimal(0))


def looks_like_months(text: str) -> bool:
    """Whether a duration ends like `1y6m`, where `m` would be read as minutes."""
    return bool(re.search(r"y ?[0-9]{1,2} ?m$", text))


def time_text(seconds: float) -> str:
    return time.strftime("%Y-%m-%d %H:%M:%S UTC", time.gmtime(seconds))


def span_text(seconds: int) -> str:
    """Returns a time span as options take it, such as `45s`, `10m` or `2h5m`, without the seconds of a long one."""
    if seconds < 120:
        return f"{seconds}s"
    hours, minutes = divmod(seconds // 60, 60)
    if not hours:
        return f"{minutes}m"
    return f"{hours}h{minutes}m" if minutes else f"{hours}h"


def duration_text(seconds: float) -> str:
    """Returns how long something took, such as `0.4 s`, `48 s`, `3 min 05 s`, `2 h 5 min` or `3 days`."""
    if seconds < 10:
        return f"{seconds:.1f} s"
    minutes, rest = divmod(round(seconds), 60)
    hours, minutes = divmod(minutes, 60)
    if hours >= 48:
        return f"{hours // 24} days"
    if hours:
        return f"{hours} h {minutes} min"
    return f"{minutes} min {rest:02} s" if minutes else f"{rest} s"


def age_text(seconds: float, *, compact: bool = False) -> str:
    """Returns a duration in the largest unit that it has two of, such as `90 min` or `3 d`. Compact: `90m` or `3d`."""
    whole = max(int(seconds), 0)
    unit = next((unit for unit in ("d", "h", "min") if whole >= 2 * UNITS[unit]), "s")
    number = whole // int(UNITS[unit])
    return f"{number}{unit[0]}" if compact else f"{number} {unit}"
