"""Edits single values of cluster.yaml; all other bytes are kept."""

from __future__ import annotations

import json
import tempfile
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Any

from mlops_infra.common.files import replace_file
from mlops_infra.errors import ConfigError
from mlops_infra.model.load import load_text
from mlops_infra.model.loading.problem import ConfigProblems
from mlops_infra.model.loading.splice import with_value, without_value
from mlops_infra.model.loading.tree import Keys, parse_tree, read_tree, spell

__all__ = ["REMOVED", "changed_text", "edited_text", "exact_text", "remove_value", "set_value"]

REMOVED = object()
"""The value that removes a key or an item."""


def set_value(path: Path, keys: Sequence[str | int], value: Any) -> None:
    """Sets one value, e.g. `("versions", "kubernetes")`. Missing sections are created; a list can grow by one item.

    The file is replaced atomically and keeps its mode. Raises ConfigError like `changed_text`, and ConfigProblems if a
    valid cluster.yaml would become invalid; nothing is written then.
    """
    _edit_file(path, keys, value)


def remove_value(path: Path, keys: Sequence[str | int]) -> None:
    """Like `set_value`, but removes one key or one item of a list."""
    _edit_file(path, keys, REMOVED)


def exact_text(path: Path) -> str:
    """With its byte order mark and its line ends. Raises ConfigError."""
    read_tree(path)
    return path.read_bytes().decode()


def changed_text(text: str, path: Path, keys: Sequence[str | int], value: Any) -> str:
    """The text with this one value changed. It is not validated.

    Raises ConfigError if a parent has another type, the value to remove does not exist, or other values would change.
    """
    tree, at = parse_tree(text, path), tuple(keys)
    if tree.problems or not isinstance(tree.data, dict):
        wrong = f"has errors: {tree.problems[0].message}" if tree.problems else "is not a mapping of keys"
        raise ConfigError(f"{path} {wrong}", remedy="run `mlops-infra validate`")
    try:
        expected = _expected(tree.data, at, value)
    except LookupError:
        why = "does not exist" if value is REMOVED else "cannot be set: a parent key has another type of value"
        raise ConfigError(f"{path}: `{spell(at)}` {why}") from None
    body = text.removeprefix("\ufeff")
    new = text[: len(text) - len(body)] + (without_value(body, at) if value is REMOVED else with_value(body, at, value))
    with suppress(ConfigError):
        found = parse_tree(new, path)
        if not found.problems and _settings(found.data, at) == _settings(expected, at):
            return new
    has_anchors = "&" in text and "*" in text
    raise ConfigError(
        f"{tree.location(at).key}: `{spell(at)}` cannot be changed without changing other values",
        cause="They may share it through an anchor (`&name`, `*name`, `<<`)." if has_anchors else "",
        remedy="Write this part of the file out in plain `key: value` lines, then run the command again.",
    )


def edited_text(path: Path, edit: Callable[[Path], None]) -> str:
    """The text that the file would have after `edit`, which gets a copy. The file does not change; errors name it."""
    with tempfile.TemporaryDirectory() as directory:
        copy = Path(directory) / path.name
        copy.write_bytes(path.read_bytes())
        try:
            edit(copy)
        except ConfigProblems as error:
            named = (replace(one, mark=replace(one.mark, file=path)) for one in error.problems)
            raise ConfigProblems(named, path=path) from None
        except ConfigError as error:
            error.brief = error.brief.replace(str(copy), str(path))
            raise
        return copy.read_text("utf-8")


def _edit_file(path: Path, keys: Sequence[str | int], value: Any) -> None:
    text = exact_text(path)
    new = changed_text(text, path, keys, value)
    if _is_cluster(text, path):  # not an overlay
        load_text(new, path, strict=False)
    replace_file(path, new.encode())


def _is_cluster(text: str, path: Path) -> bool:
    try:
        load_text(text, path, strict=False)
    except ConfigError:
        return False
    return True


def _expected(data: Any, keys: Keys, value: Any) -> Any:
    """A copy of the values with the change. Raises LookupError where it cannot be made."""
    if not keys:
        return value
    key, rest = keys[0], keys[1:]
    if data is None and value is not REMOVED:
        data = [] if isinstance(key, int) else {}
    if not isinstance(data, list if isinstance(key, int) else dict):
        raise LookupError(key)
    copy: Any = data.copy()
    if value is REMOVED and not rest:
        del copy[key]
        return copy
    if key == len(copy):
        copy.append(None)
    copy[key] = _expected(copy[key] if isinstance(key, int) else copy.get(key), rest, value)
    return copy


def _settings(data: Any, keys: Keys) -> str:
    """For a comparison: without the keys that only hold anchors, and with NaN equal to itself."""
    kept = {key: value for key, value in (data or {}).items() if not key.startswith("x-") or key == keys[0]}
    return json.dumps(kept, sort_keys=True)
