"""Reads a project's `.mlopsignore` files. git would misread one in UTF-16, so it gets only their patterns.

A plain line keeps files from being sent. A line that begins with `nosave:` keeps a run from saving them, and so does
one that names a path in the home folder, which is never sent.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path, PurePosixPath

from mlops_infra.client.project.decoding import decode_leniently
from mlops_infra.errors import ConfigError

_NO_SAVE = re.compile(r"(?i)\s*(!?)nosave\s*:\s*(.*)")
_IN_HOME = re.compile(r"!?/?~/")


def folders_around(names: Iterable[str]) -> list[str]:
    """Returns the folders that have these files at any depth, each before those in it. The top is `.`."""
    nearest = map(PurePosixPath, {name.rstrip("/").rpartition("/")[0] for name in names})
    folders = {str(folder) for path in nearest for folder in (path, *path.parents)}
    return [".", *sorted(folders - {"."})]


def read_ignore_files(root: Path, names: Iterable[str]) -> dict[str, str]:
    """Returns the text of each one that applies to these files, by its folder. Raises ConfigError."""
    paths = {folder: root / folder / ".mlopsignore" for folder in folders_around(names)}
    return {folder: _read(path) for folder, path in paths.items() if path.is_file()}


def _read(path: Path) -> str:
    text = decode_leniently(path.read_bytes())
    for number, line in enumerate(text.split("\n"), 1):
        if "\N{REPLACEMENT CHARACTER}" in line and not line.startswith("#"):
            raise ConfigError(
                f"Line {number} of {path} is not UTF-8 text, so what it names would be sent",
                remedy="Save the file as UTF-8.",
            )
    return text


def unsent_patterns(texts: Mapping[str, str]) -> dict[str, str]:
    """Returns the lines of these files that decide what is sent, by folder."""
    return {
        folder: "\n".join(line for line in text.split("\n") if not _NO_SAVE.match(line))
        for folder, text in texts.items()
    }


def unsaved_patterns(texts: Mapping[str, str]) -> dict[str, str]:
    """Returns the patterns of these files that decide what a run saves, by folder and in the syntax of `.gitignore`."""
    found = {}
    for folder, text in texts.items():
        patterns = []
        for line in text.split("\n"):
            if marked := _NO_SAVE.match(line):
                patterns.append(marked[1] + marked[2])
            elif _IN_HOME.match(line):
                patterns.append(line)
        if patterns:
            found[folder] = "\n".join(patterns)
    return found


def patterns_from_the_top(texts: Mapping[str, str]) -> Iterator[str]:
    """Yields the patterns that decide what is sent, as they would be written in a single file at the top."""
    for folder, text in unsent_patterns(texts).items():
        start = "/" if folder == "." else re.sub(r"([*?\[\\])", r"\\\1", f"/{folder}/")
        for line in text.split("\n"):
            sign = "!" if line.startswith("!") else ""
            pattern = re.sub(r"(?:(?<![\\\s])|(?<=\\\s))\s+$", "", line.removeprefix("!"))
            if line.startswith("#") or not pattern.strip("/"):
                continue
            if "/" in pattern.removesuffix("/"):
                yield f"{sign}{start}{pattern.removeprefix('/')}"
            else:
                yield f"{sign}{start}**/{pattern}"
