"""Times and sizes in cluster.yaml, each in the spelling of the program that reads it."""

from __future__ import annotations

import re
from decimal import Decimal
from typing import Annotated

from pydantic import AfterValidator

from mlops_infra.common.durations import UNITS, looks_like_months, parse_exact_duration
from mlops_infra.common.sizes import parse_quantity
from mlops_infra.model.sections.values import example

__all__ = ["Days", "Delay", "Duration", "Size", "Span", "milliseconds_of", "quantity_of", "seconds_of", "size_of"]


def seconds_of(text: str) -> int:
    """A time such as 30s, 15d or 1h30m in seconds."""
    return int(parse_exact_duration(text) or 0)


def milliseconds_of(text: str) -> Decimal:
    """A `Duration`. Without a unit HAProxy reads milliseconds."""
    return Decimal(text) if text.isdecimal() else (parse_exact_duration(text) or Decimal(0)) / UNITS["ms"]


def quantity_of(text: str) -> Decimal | None:
    """A quantity of Kubernetes such as 10Gi, 1.5G or 500m; None for a negative one, and for other text."""
    if text.startswith("-"):
        return None
    return parse_quantity(text)


def size_of(text: str) -> int:
    """A size such as 10Gi in bytes."""
    return int(quantity_of(text) or 0)


def _time(plain: str, written: str, wanted: str) -> AfterValidator:
    """A time that matches `plain` stays as it is. Any other, such as 1h30m or 1.5h, is converted to the largest of the
    units `written` that gives a whole number."""

    def validate(value: str) -> str:
        if re.fullmatch(plain, value):
            return value
        if looks_like_months(value):
            raise ValueError(f"in `{value}` the `m` means minutes, not months: write days")
        total = parse_exact_duration(value)
        for unit in written.split():
            if total and total % UNITS[unit] == 0:
                return f"{int(total // UNITS[unit])}{unit}"
        raise ValueError(f"`{value}` is not {wanted}")

    return AfterValidator(validate)


def _size(value: str) -> str:
    size = quantity_of(value)
    if size is None:
        found = re.fullmatch(r"([0-9.]+) ?([mgt])(i?)b?", value, re.IGNORECASE)
        meant = f": write {found[1]}{found[2].upper()}{found[3].lower()}" if found else ""
        raise ValueError(f"`{value}` is not a size such as 10Gi or 1.5G{meant}")
    if size >= 2**63:
        raise ValueError(f"`{value}` is more than Kubernetes can count")
    if size < 2**20:
        why = "`m` means thousandths" if value.endswith("m") else "a number without a unit means bytes"
        raise ValueError(f"`{value}` is less than 1Mi" + (f": {why}" if value[-1] in "m0123456789" else ""))
    # Kubernetes rounds a fraction of a byte up, and the claim would differ from the file.
    return value if size % 1 == 0 else f"{int(size) // 2**20}Mi"


Span = Annotated[str, _time(r"[1-9][0-9]{0,19}[smhdwy]", "d h m s", "a time such as 30s, 1h30m or 15d"), example("15d")]
Days = Annotated[
    str,
    _time(r"[1-9][0-9]{0,19}[dwy]", "d", "a number of days, weeks or years such as 7d or 4w"),
    example("7d"),
]
Duration = Annotated[
    str,
    _time(r"[0-9]+(us|ms|s|m|h|d)?", "d h m s ms", "a time such as 500ms, 30s or 1h30m"),
    example("500ms"),
]
"""For HAProxy."""
Delay = Annotated[
    str, _time(r"[0-9]+(s|min|m|h)?", "h min s", "a time such as 90s, 15min or 1h30min"), example("15min")
]
"""For systemd."""
Size = Annotated[str, AfterValidator(_size), example("10Gi")]
