"""Turns the bytes of a user's file into text, whichever system or editor has saved it."""

from __future__ import annotations

import re
from json import detect_encoding

from mlops_infra.errors import ConfigError


def is_wide(content: bytes) -> bool:
    """Whether this begins with the mark of UTF-16 or UTF-32. Windows PowerShell writes UTF-16 with `>`."""
    return detect_encoding(content) in ("utf-16", "utf-32")


def decode(content: bytes, name: str) -> str:
    """Returns the text of a file whose every line counts, with Unix line ends. Raises ConfigError."""
    try:
        text = content.decode(detect_encoding(content))
    except UnicodeDecodeError:
        raise ConfigError(f"{name} is not UTF-8 text: save the file as UTF-8") from None
    if "\0" in text:
        raise ConfigError(
            f"{name} is not UTF-8 text: save the file as UTF-8",
            details="It contains NUL bytes. Windows PowerShell writes them when it adds a line with `>>`.",
        )
    return _with_unix_line_ends(text)


def decode_leniently(content: bytes) -> str:
    """Returns the text of a file that is only searched, with Unix line ends. It never fails."""
    return _with_unix_line_ends(content.decode(detect_encoding(content), "replace").replace("\0", ""))


def _with_unix_line_ends(text: str) -> str:
    return re.sub("\r\n?", "\n", text)
