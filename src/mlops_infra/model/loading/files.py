"""Reads the user's files, up to a limit."""

from __future__ import annotations

import json
import re
from pathlib import Path
from typing import Any

from mlops_infra.model.limits import MIB, NESTING

__all__ = ["TOO_DEEP", "Unreadable", "decoded", "parse_json", "read_bytes", "read_text"]

TOO_DEEP = f"is nested deeper than the limit of {NESTING} levels"


class Unreadable(ValueError):  # noqa: N818 - reads as a state of the file
    """Why a file cannot be used; the text follows its name. `line`: 0 if it is about the whole file."""

    def __init__(self, reason: str, line: int = 0) -> None:
        super().__init__(reason)
        self.line = line


def read_bytes(path: Path, limit: int) -> bytes:
    """Raises Unreadable."""
    try:
        with path.open("rb") as file:
            content = file.read(limit + 1)
    except (OSError, ValueError) as error:
        raise Unreadable(f"cannot be read: {getattr(error, 'strerror', error)}") from error
    if len(content) > limit:
        raise Unreadable(f"is larger than the limit of {limit // MIB} MiB")
    return content


def decoded(content: bytes) -> str:
    """The text without a byte order mark. Raises Unreadable."""
    try:
        return content.decode("utf-8-sig")
    except UnicodeDecodeError as error:
        line = error.object.count(b"\n", 0, error.start) + 1
        raise Unreadable("is not UTF-8 text: save the file as UTF-8", line) from error


def read_text(path: Path, limit: int) -> str:
    """The same text on every workstation: without a byte order mark, with Unix line ends. Raises Unreadable."""
    return re.sub("\r\n?", "\n", decoded(read_bytes(path, limit)))


def parse_json(text: str) -> Any:
    """Raises Unreadable."""
    try:
        found = json.loads(text)
    except RecursionError:
        raise Unreadable(TOO_DEEP) from None
    except ValueError as error:
        raise Unreadable(f"is not JSON: {getattr(error, 'msg', error)}", getattr(error, "lineno", 0)) from error
    level = [found]
    for _ in range(NESTING + 1):
        parts = (one.values() if isinstance(one, dict) else one for one in level if isinstance(one, dict | list))
        if not (level := [below for part in parts for below in part]):
            return found
    raise Unreadable(TOO_DEEP)
