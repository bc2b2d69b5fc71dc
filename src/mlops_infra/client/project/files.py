"""The texts and tables of a project's files, as the tools that own them read them."""

from __future__ import annotations

import posixpath
import tomllib
from collections.abc import Iterator, Sequence
from pathlib import PurePosixPath

from mlops_infra.client.project.decoding import decode, decode_leniently
from mlops_infra.client.project.tree import Tree
from mlops_infra.common.json_types import Json
from mlops_infra.errors import ConfigError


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
    return decode(tree.files.get(posixpath.normpath(path), b""), str(path))


def lenient_text_of(tree: Tree, path: PurePosixPath | str) -> str:
    """Returns the text of a file that is only searched, such as a script; nothing if it does not exist."""
    return decode_leniently(tree.files.get(posixpath.normpath(path), b""))


def table_of(tree: Tree, path: PurePosixPath) -> Json:
    return toml(str(path), text_of(tree, path))


def toml(name: str, text: str) -> Json:
    try:
        return tomllib.loads(text)
    except tomllib.TOMLDecodeError as error:
        raise ConfigError(f"{name} is not valid TOML: {error}") from None


def tool(table: Json, name: str) -> Json:
    return {**table.get("tool", {}).get(name, {})}
