"""Edits single values of cluster.yaml; comments, order and quotes are kept."""

from __future__ import annotations

import io
import os
import re
import secrets
import tempfile
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

from ruamel.yaml import YAML
from ruamel.yaml.comments import CommentedMap, CommentedSeq
from ruamel.yaml.nodes import MappingNode, SequenceNode
from ruamel.yaml.scalarstring import DoubleQuotedScalarString, ScalarString

from mlops_infra.errors import ConfigError
from mlops_infra.model.loading.tree import read_tree, spell

__all__ = ["edited_text", "remove_value", "replace_file", "set_value"]


def set_value(path: Path, keys: Sequence[str | int], value: Any) -> None:
    """Sets one value, e.g. `("versions", "kubernetes")`. Missing sections are created; a list can grow by one item.

    The file is replaced atomically and keeps its mode. Raises ConfigError if a parent key has a plain value or an index
    is past the end of a list, ConfigProblems if the file cannot be read. The result is not validated.
    """
    document = _load(path)
    parent = _walk(document, keys[:-1], path)
    last = keys[-1]
    if isinstance(parent, CommentedMap) and isinstance(last, str):
        parent[last] = _styled(value, parent.get(last))
    elif isinstance(parent, CommentedSeq) and isinstance(last, int) and last <= len(parent):
        if last == len(parent):
            parent.append(_styled(value, None))
        else:
            parent[last] = _styled(value, parent[last])
    else:
        raise _cannot_set(path, keys)
    _save(path, document)


def remove_value(path: Path, keys: Sequence[str | int]) -> None:
    """Removes one key or one item of a list. Raises ConfigError if it does not exist."""
    document = _load(path)
    if (text := _without_item(path.read_text("utf-8-sig"), keys)) is not None:
        replace_file(path, text.encode())
        return
    parent: Any = document
    try:
        for key in keys[:-1]:
            parent = parent[key]
        del parent[keys[-1]]
    except (KeyError, IndexError, TypeError):
        raise ConfigError(f"{path}: `{spell(tuple(keys))}` does not exist") from None
    _save(path, document)


def edited_text(path: Path, edit: Callable[[Path], None]) -> str:
    """The text that the file would have after `edit`, which gets a copy. The file does not change."""
    with tempfile.TemporaryDirectory() as directory:
        copy = Path(directory) / path.name
        copy.write_bytes(path.read_bytes())
        edit(copy)
        return copy.read_text("utf-8")


def replace_file(path: Path, content: bytes, mode: int = 0o644) -> None:
    """Replaces a file atomically. An existing file keeps its mode and owner."""
    try:
        before = path.stat()
    except FileNotFoundError:
        before = None
    # For a symbolic link, replace its target.
    target = path.resolve()
    temporary = target.with_name(f".{target.name}.{secrets.token_hex(4)}")
    descriptor = os.open(temporary, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
    try:
        with os.fdopen(descriptor, "wb") as out:
            out.write(content)
            os.fchmod(out.fileno(), before.st_mode & 0o7777 if before else mode)
            if before and os.geteuid() == 0:
                os.fchown(out.fileno(), before.st_uid, before.st_gid)
            out.flush()
            os.fsync(out.fileno())
        temporary.replace(target)
    except BaseException:
        temporary.unlink(missing_ok=True)
        raise


def _yaml() -> YAML:
    yaml = YAML(typ="rt")
    yaml.preserve_quotes = True
    yaml.width = 4096
    yaml.indent(mapping=2, sequence=4, offset=2)
    return yaml


def _load(path: Path) -> CommentedMap:
    # This parser reports errors better than ruamel.yaml's round-trip mode.
    tree = read_tree(path)
    if tree.problems:
        raise ConfigError(f"{path} has errors: {tree.problems[0]}", remedy="run `mlops-infra validate`")
    document = _yaml().load(path.read_text("utf-8-sig"))
    if not isinstance(document, CommentedMap):
        raise ConfigError(f"{path} is not a mapping of keys", remedy="run `mlops-infra validate`")
    return document


def _save(path: Path, document: CommentedMap) -> None:
    out = io.StringIO()
    _yaml().dump(document, out)
    replace_file(path, out.getvalue().encode())


def _without_item(text: str, keys: Sequence[str | int]) -> str | None:
    """The text without the lines of a list item; None if it has no lines of its own.

    ruamel.yaml would also remove the comments after the item, which belong to what follows.
    """
    node: Any = _yaml().compose(text)
    parent = name = None
    for key in keys:
        parent = node
        if isinstance(node, SequenceNode) and isinstance(key, int) and key < len(node.value):
            node = node.value[key]
        elif isinstance(node, MappingNode):
            name, node = next((pair for pair in node.value if pair[0].value == key), (None, None))
        else:
            return None
    if not isinstance(parent, SequenceNode) or parent.flow_style or name is None:
        return None
    lines = text.splitlines(keepends=True)
    first, last = node.start_mark.line, _last_line(node)
    if not re.fullmatch(r" *- +", lines[first][: node.start_mark.column]):
        return None
    if len(parent.value) == 1:
        line, column = name.end_mark.line, name.end_mark.column + 1
        lines[line] = f"{lines[line][:column]} []{lines[line][column:]}"
    return "".join(lines[:first] + lines[last + 1 :])


def _last_line(node: Any) -> int:
    """The last line with text of this value. The end of a block itself is after the comments that follow it."""
    if isinstance(node, SequenceNode | MappingNode) and not node.flow_style and node.value:
        last = node.value[-1]
        return _last_line(last[1] if isinstance(last, tuple) else last)
    end = node.end_mark
    return int(end.line if end.column or end.line == node.start_mark.line else end.line - 1)


def _walk(document: CommentedMap, keys: Sequence[str | int], path: Path) -> CommentedMap | CommentedSeq:
    current: Any = document
    for position, key in enumerate(keys):
        try:
            following = current[key]
        except (KeyError, IndexError):
            following = None
        if following is None:
            if not isinstance(current, CommentedMap):
                raise _cannot_set(path, keys)
            following = CommentedSeq() if isinstance((*keys, "")[position + 1], int) else CommentedMap()
            current[key] = following
        if not isinstance(following, CommentedMap | CommentedSeq):
            raise _cannot_set(path, keys)
        current = following
    return current  # type: ignore[no-any-return]


def _styled(value: Any, before: Any) -> Any:
    """Text with the same quotes as before. ruamel.yaml adds quotes if YAML would read the text as another type."""
    if isinstance(value, str) and isinstance(before, ScalarString):
        return type(before)(value)
    if isinstance(value, str) and value[:1].isdigit() and value.count(".") >= 1:
        # A version: without quotes YAML would read `1.30` as the number 1.3.
        return DoubleQuotedScalarString(value) if value.count(".") <= 2 else value
    return value


def _cannot_set(path: Path, keys: Sequence[str | int]) -> ConfigError:
    return ConfigError(f"{path}: `{spell(tuple(keys))}` cannot be set: a parent key has another type of value")
