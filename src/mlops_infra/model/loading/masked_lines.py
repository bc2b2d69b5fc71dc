"""Masks secrets in single lines of text, which need not be valid YAML."""

from __future__ import annotations

import re
from collections.abc import Sequence

__all__ = ["KEY_NAMES", "SECRET_KEY", "masked_line", "stars_from", "without_logins"]

KEY_NAMES = (
    r"pas{1,3}w|pass(?![a-z])|passphrase|pwd|secret(?!s)|token|(?:routing|api|access)[_-]?key|(?<![a-z])url(?![a-z])"
)
SECRET_KEY = re.compile(
    rf"(?:{KEY_NAMES}|slack|pagerduty|discord|msteams)[\w-]{{0,30}}+['\"]?[ \t]*+(?:[:=]|(?<=[ \t]))[ \t]*+",
    re.IGNORECASE,
)
_SOURCE = re.compile(r"\{\s*(file|env|generate)\s*:[^{}]*\}?")
_URL_LOGIN = re.compile(r"(?<=://)\S{1,500}(?=@)|(?<=\w:)[^\s/:@'\"]{1,500}(?=@[\w.-]+:[0-9])")


def masked_line(lines: Sequence[str], number: int) -> str:
    """This line of a text that cannot be parsed, with stars for all that may be a secret. Its length stays."""
    line = without_logins(lines[number])
    before = next((one for one in reversed(lines[:number]) if one.strip()[:1] not in "#"), "")
    # A value can begin or go on in the line after its key.
    if SECRET_KEY.search(before) and _indent(line) > _indent(before) and not re.match(r"\s*(file|env|generate):", line):
        return stars_from(line, _indent(line))
    found = next((key for key in SECRET_KEY.finditer(line) if not _SOURCE.match(line, key.end())), None)
    return stars_from(line, found.end()) if found else line


def without_logins(text: str) -> str:
    return _URL_LOGIN.sub(lambda found: "*" * len(found[0]), text)


def stars_from(line: str, start: int) -> str:
    return line[:start] + "*" * len(line[start:].rstrip())


def _indent(line: str) -> int:
    return len(line) - len(line.lstrip(" \t-"))
