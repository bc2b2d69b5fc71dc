"""Numbers of bytes, as messages and as Kubernetes write them."""

from __future__ import annotations

import re
from decimal import Decimal

_FACTORS = {
    **{f"{prefix}i": Decimal(1024) ** n for n, prefix in enumerate("KMGTPE", 1)},
    **{prefix: Decimal(1000) ** n for n, prefix in enumerate(("n", "u", "m", "", "k", "M", "G", "T", "P", "E"), -3)},
}
_NUMBER = r"[+-]?(?:[0-9]{1,20}(?:\.[0-9]*)?|\.[0-9]+)"
_QUANTITY = re.compile(rf"({_NUMBER})(?:([KMGTPE]i|[numkMGTPE]|)|[eE]([+-]?[0-9]{{1,2}}))")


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
    return float(max(parse_quantity(size) or 0, 0))


def parse_quantity(text: str) -> Decimal | None:
    """Returns a Kubernetes quantity such as 10Gi, 1.5G or 500m as a number, and None for other text."""
    found = _QUANTITY.fullmatch(text)
    if found is None:
        return None
    number, suffix, exponent = found.groups()
    if exponent:
        return Decimal(number) * Decimal(10) ** int(exponent)
    return Decimal(number) * _FACTORS[suffix]
