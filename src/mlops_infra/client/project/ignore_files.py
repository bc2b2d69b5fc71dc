"""Reads a project's `.mlopsignore` files. git would misread one in UTF-16, so it gets only their patterns."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path, PurePosixPath

from mlops_infra.client.project.decoding import decode_leniently
from mlops_infra.errors import ConfigError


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


def patterns_from_the_top(texts: Mapping[str, str]) -> Iterator[str]:
    """Yields the patterns of these files as they would be written in a single one at the top."""
    for folder, text in texts.items():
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
