"""The texts and tables of a project's files, as the tools that own them read them."""

from __future__ import annotations

import codecs
import posixpath
import re
import tomllib
from collections.abc import Iterator, Sequence
from pathlib import PurePosixPath

from mlops_infra.client.project.tree import Tree
from mlops_infra.errors import ConfigError
from mlops_infra.model.loading.files import Unreadable, decoded
from mlops_infra.pod.common.web import Json


def upwards(folder: str) -> Iterator[PurePosixPath]:
    yield from (PurePosixPath(folder), *PurePosixPath(folder).parents)


def path_of(tree: Tree, word: str) -> str:
    """Returns the path in the tree that a word of the command would name."""
    return posixpath.normpath(f"{tree.folder}/{word}")


def scripts_among(tree: Tree, words: Sequence[str], *suffixes: str) -> list[str]:
    """Returns the paths of the files with these suffixes that a command names."""
    paths = (path_of(tree, word) for word in words if word.endswith(suffixes))
    return list(dict.fromkeys(path for path in paths if path in tree.files))


def text_of(tree: Tree, path: PurePosixPath) -> str:
    """Returns nothing for a file that does not exist. Raises ConfigError."""
    content = tree.files.get(posixpath.normpath(path), b"")
    if content.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)):  # as `pip freeze >` writes it in PowerShell
        content = content.decode("utf-16", "replace").encode()
    try:
        return re.sub("\r\n?", "\n", decoded(content))
    except Unreadable as error:
        raise ConfigError(f"{path} {error}") from None


def table_of(tree: Tree, path: PurePosixPath) -> Json:
    return toml(str(path), text_of(tree, path))


def toml(name: str, text: str) -> Json:
    try:
        return tomllib.loads(text)
    except tomllib.TOMLDecodeError as error:
        raise ConfigError(f"{name} is not valid TOML: {error}") from None


def tool(table: Json, name: str) -> Json:
    return {**table.get("tool", {}).get(name, {})}
