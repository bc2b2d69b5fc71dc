"""A log as a terminal would show it."""

from __future__ import annotations

import re

_ESCAPES = re.compile(r"\x1b\[[0-?]*[ -/]*[@-~]|\x1b\][^\x07\x1b\n]*(\x07|\x1b\\)|[\x00-\x08\x0b\x0c\x0e-\x1f\x7f]")


def plain_lines(content: bytes) -> list[str]:
    """Returns the lines without colours, and with only the last state of each progress bar."""
    text = _ESCAPES.sub("", content.decode(errors="replace"))
    return [line.rstrip("\r").rpartition("\r")[2] for line in text.removesuffix("\n").split("\n")]
