"""Sizes, times and lists of paths as our messages write them, and texts as a pod's spec needs them."""

from __future__ import annotations

import re
import sys
import time
from collections.abc import Iterable


def size_text(size: float | None) -> str:
    """Returns a number of bytes with its unit, and an empty text if it is unknown."""
    if size is None:
        return ""
    for unit, factor in (("GiB", 2**30), ("MiB", 2**20), ("KiB", 2**10)):
        if size >= factor:
            return f"{size / factor:.1f} {unit}"
    return f"{size:.0f} B"


def bytes_of(size: str) -> float:
    """Returns the bytes of a size as Kubernetes writes it, and 0 for any other text."""
    found = re.fullmatch(r"(\d+(?:\.\d+)?(?:[eE]\+?\d+)?)(?:(m)|([kKMGTP])(i?))?", size)
    if not found:
        return 0
    number, milli, prefix, binary = found.groups()
    if not prefix:
        return float(number) / (1000 if milli else 1)
    return float(number) * float(1024 if binary else 1000) ** ("KMGTP".index(prefix.upper()) + 1)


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


def some_of(names: Iterable[str], most: int = 5, separator: str = ", ") -> str:
    """Returns the first few names, and the number of the others."""
    listed = list(names)
    shown = separator.join(listed[:most])
    return shown if len(listed) <= most else f"{shown} and {len(listed) - most} more"


def literal(text: str) -> str:
    """Escapes a text for a command or a variable, in which the kubelet would replace `$(NAME)` and `$$`."""
    return re.sub(r"\$(?=[$(])|(?<=\$)\$", "$$", text)


def say(text: str) -> None:
    """Writes a line of ours into the log of a replica's container."""
    sys.stderr.write(f"mlops: {text}\n")
    sys.stderr.flush()
