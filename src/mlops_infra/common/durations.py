"""Durations and moments, as options take them and as messages write them."""

from __future__ import annotations

import time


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
