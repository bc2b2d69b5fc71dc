"""The format number of the values that cross between the platform, `mlops` and its pods.

Laptops and platforms are upgraded separately. So a new field has a default, which stands for the releases that did not
write it, and FORMAT rises only when an earlier release would misread a text. A text without a number has format 1.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import fields
from typing import Any

FORMAT = 1


class NewerFormatError(ValueError):
    """A later release has written something that this one cannot read."""


def read_values(text: str | bytes) -> dict[str, Any]:
    values = dict(json.loads(text))
    if values.pop("format", 1) > FORMAT:
        raise NewerFormatError
    return values


def known_fields(values: Mapping[str, Any], of: type) -> dict[str, Any]:
    """Returns those of the values that are fields of this dataclass."""
    return {known.name: values[known.name] for known in fields(of) if known.name in values}
