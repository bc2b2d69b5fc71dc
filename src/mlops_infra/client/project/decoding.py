"""Turns the bytes of a user's file into text, whichever system or editor has saved it."""

from __future__ import annotations

import codecs
import re

from mlops_infra.errors import ConfigError

_MARKS = (
    # The mark of UTF-32 begins with that of UTF-16.
    ((codecs.BOM_UTF32_LE, codecs.BOM_UTF32_BE), "utf-32"),
    ((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE), "utf-16"),
)


def _encoding_of(content: bytes) -> str:
    """Returns the encoding that the first bytes announce, or else UTF-8. Windows PowerShell writes UTF-16 with `>`."""
    return next((encoding for marks, encoding in _MARKS if content.startswith(marks)), "utf-8-sig")


def is_wide(content: bytes) -> bool:
    """Whether this begins as a text in UTF-16 or UTF-32 does."""
    return _encoding_of(content) != "utf-8-sig"


def decode(content: bytes, name: str) -> str:
    """Returns the text of a file whose every line counts, with Unix line ends. Raises ConfigError."""
    try:
        text = content.decode(_encoding_of(content))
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
    return _with_unix_line_ends(content.decode(_encoding_of(content), "replace").replace("\0", ""))


def _with_unix_line_ends(text: str) -> str:
    return re.sub("\r\n?", "\n", text)
