"""Numbers of bytes, as messages and as Kubernetes write them."""

from __future__ import annotations

import re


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
