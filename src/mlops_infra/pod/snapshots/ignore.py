"""The patterns of `.mlopsignore`, which has the syntax of `.gitignore`.

Not every image has git. The library pathspec lets `!sub/` in an inner file bring back the ignored files below `sub`.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from typing import NamedTuple

_TOKENS = re.compile(r"(?<![^/])\*\*/|(?<![^/])\*\*$|\*+|\?|\[[!^]?\]?[^\]]*\]|\\.|.")
_WILDCARDS = {"**/": "(?:.*/)?", "?": "[^/]"}


class _Pattern(NamedTuple):
    paths: re.Pattern[str]
    is_for_folders: bool
    is_exception: bool


class Ignored:
    """The rules of several such files, whose texts are given by their folders. The top is `.`."""

    def __init__(self, texts: Mapping[str, str]) -> None:
        from_the_top = sorted(texts, key=lambda folder: (folder != ".", folder))
        self._patterns = [pattern for folder in from_the_top for pattern in _patterns(folder, texts[folder])]

    def matches(self, path: str, *, is_folder: bool) -> bool:
        """Whether this path is named. The caller does not look into a folder that is."""
        for pattern in reversed(self._patterns):
            if (is_folder or not pattern.is_for_folders) and pattern.paths.fullmatch(path):
                return not pattern.is_exception
        return False


def _patterns(folder: str, text: str) -> Iterator[_Pattern]:
    start = "" if folder == "." else re.escape(f"{folder}/")
    for written in text.removeprefix("\ufeff").splitlines():
        line = re.sub(r"(?<!\\) +$", "", written)
        if not line or line.startswith("#"):
            continue
        glob = line.removeprefix("!").removesuffix("/")
        glob = glob.removeprefix("/") if "/" in glob else f"**/{glob}"
        try:
            paths = re.compile(start + "".join(map(_translated, _TOKENS.finditer(glob))), re.DOTALL)
        except re.error:
            continue  # git lets a malformed range match nothing.
        yield _Pattern(paths, line.endswith("/"), line.startswith("!"))


def _translated(found: re.Match[str]) -> str:
    token = found[0]
    if token in _WILDCARDS:
        return _WILDCARDS[token]
    if token == "**" and found.string.rpartition("/")[2] == token and found.end() == len(found.string):  # noqa: S105
        return ".+"
    if token.startswith("*"):
        return "[^/]*"
    if token.startswith("[") and len(token) > 2:
        members = token[2:-1] if token[1] in "!^" else token[1:-1]
        ranges = "-".join(map(re.escape, members.split("-")))
        return f"[^/{ranges}]" if token[1] in "!^" else f"[{ranges}]"
    return re.escape(token[-1])
