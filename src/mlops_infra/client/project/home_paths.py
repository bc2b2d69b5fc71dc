"""The paths with `~` in a text. A run has a home folder too, but it starts empty."""

from __future__ import annotations

import os
import re
from collections.abc import Iterator
from pathlib import Path

START = r"""(?:^|(?<=[\s"'=,(\[>])|(?<=file://)|(?<=sqlite:///))"""
REST = r"""(?![\w.@-])[^\s"'`,:;&|<>)\]]*"""
"""What stands before a path, and what follows its first folders."""
_UNEXPANDED = re.compile(rf"{START}(?:~|\$HOME|\$\{{HOME\}})(?=/\w)({REST})")
_MODULES = r"\b(?<!\w\.)(?:\w+\.)*"
"""It begins only where a dotted name does. From each later letter, a long word would be read again."""
_HOME = _MODULES + r"""(?:Path\.home\(\)|expanduser\(["']~["']\)|environ\[["']HOME["']\]|getenv\(["']HOME["']\))"""
_JOINED = re.compile(rf"""(?:{_HOME}(?=\s*[/+])|join\(\s*{_HOME})((?:\s*[/+,]\s*["'][\w./-]+["'])+)""")
_FILLS = re.compile(r"(?i)download|mkdir|makedirs|\b(wget|curl)\b")
_NAME = re.compile(r"""add_argument\(.*?["']--([\w-]+)|^\s*(?:export +|self\.)?(\w+)\s*[:=]""")


def paths_with_tilde(text: str) -> Iterator[tuple[re.Match[str], Path]]:
    """Yields each with its path on this machine, except hidden folders, caches and programs."""
    for found in _UNEXPANDED.finditer(text):
        below_home = Path(found[1].lstrip("/"))
        if not re.search(r"(?i)cache|\b(bin|te?mp)\b", below_home.as_posix()):
            yield found, Path.home() / below_home


def missed_paths(text: str) -> dict[str, Path]:
    """Returns, by their spelling, those that have files here which the text does not fetch."""
    text = _JOINED.sub(_with_tilde, text)
    if not _UNEXPANDED.search(text):
        return {}
    statements = statements_in(text)
    filled = _filled_by(statements)
    missed = {}
    for statement in statements:
        for found, path in paths_with_tilde(statement):
            is_filled = any(map(path.is_relative_to, filled))
            if os.path.lexists(path) and not is_filled:
                missed[found[0]] = path
    return missed


def statements_in(text: str) -> list[str]:
    """Returns the lines of a text, with a call that spans several as one."""
    return re.sub(r"(?<=[(,\\])[ \t]*\n\s*", " ", text).splitlines()


def _with_tilde(joined: re.Match[str]) -> str:
    """Returns `"~/a/b"` for Python such as `Path.home() / "a" / "b"`."""
    parts = [part.strip("/") for part in re.findall(r"[\"']([\w./-]+)[\"']", joined[1])]
    return f'"~/{"/".join(parts)}"'


def _filled_by(statements: list[str]) -> list[Path]:
    """Returns the paths that are created or downloaded to, directly or through a variable or an option."""
    filling = {statement for statement in statements if _FILLS.search(_UNEXPANDED.sub("", statement))}
    words = set(re.findall(r"\w+", " ".join(filling)))
    filled: list[Path] = []
    for statement in statements:
        named = _NAME.search(statement)
        if statement in filling or (named and (named[1] or named[2]).replace("-", "_") in words):
            filled += (path for _, path in paths_with_tilde(statement))
    return filled
