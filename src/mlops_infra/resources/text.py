"""Texts that show changes, and small helpers of resources."""

from __future__ import annotations

import difflib
import hashlib
import shlex
from collections.abc import Iterable

from mlops_infra.common.text import first_lines

__all__ = ["digest", "quote", "shown_lines", "transition", "unified"]

_DIFF_LINES = 400
_SHOWN_BYTES = 262_144

quote = shlex.quote


def digest(content: bytes) -> str:
    """Hex sha256."""
    return hashlib.sha256(content).hexdigest()


def transition(name: str, old: object, new: object) -> str:
    """One `field: old → new` line."""
    return f"{name}: {old} → {new}"


def shown_lines(content: bytes) -> list[str] | None:
    """The lines for a diff; None for content that is not text or is too large to show."""
    if len(content) > _SHOWN_BYTES or b"\0" in content:
        return None
    try:
        return content.decode().splitlines(keepends=True)
    except UnicodeDecodeError:
        return None


def unified(old: Iterable[str], new: Iterable[str], path: str) -> str:
    """A unified diff of lines. After 400 lines it ends with the number of lines left out."""
    lines: list[str] = []
    for line in difflib.unified_diff(list(old), list(new), f"{path} (now)", f"{path} (wanted)", n=3):
        lines.append(line.rstrip("\n"))
        if not line.endswith("\n"):
            lines.append("\\ No newline at end of file")
    lines = first_lines(lines, _DIFF_LINES, "… {} more lines")
    return "\n".join(lines)
