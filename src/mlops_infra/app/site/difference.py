"""The difference between two texts of cluster.yaml, key by key and without secrets."""

from __future__ import annotations

import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from mlops_infra.common.secret import MASK
from mlops_infra.errors import ConfigError
from mlops_infra.model.loading.tree import parse_tree

__all__ = ["difference", "keeps_changes"]

# By name and not by the model: the other text may be of another release, and flags of Kubernetes hold secrets too.
_SECRET = re.compile(r"pass(word|wd|phrase)|secret(?!s)|token|credential|[_-]key\b|\.url\b", re.IGNORECASE)
_SOURCE = re.compile(r"\.(file|env|generate|user)$")
_LOGIN = re.compile(r"(?<=://)[^/\s]*(?=@)")
_ABSENT = "(not set)"


def difference(old: str, new: str) -> list[str]:
    """One line `key: old → new` for each value that differs."""
    before, after = _values(old), _values(new)
    lines = [
        f"{_LOGIN.sub(MASK, key)}: {_shown(key, before)} → {_shown(key, after)}"
        for key in {**before, **after}
        if before.get(key) != after.get(key)
    ]
    return lines or ["only comments or layout differ"]


def keeps_changes(base: str, changed: str, text: str) -> bool:
    """Whether `changed` has other values than `base`, and `text` has them all."""
    before, after, own = _values(base), _values(changed), _values(text)
    keys = [key for key in {**before, **after} if before.get(key) != after.get(key)]
    return bool(keys) and all(own.get(key) == after.get(key) for key in keys)


def _shown(key: str, values: dict[str, str]) -> str:
    if key not in values:
        return _ABSENT
    if _SECRET.search(key) and not _SOURCE.search(key):
        return MASK
    return _LOGIN.sub(MASK, "".join(c if c.isprintable() else " " for c in values[key]))


def _values(text: str) -> dict[str, str]:
    try:
        return dict(_flat(parse_tree(text, Path("cluster.yaml")).data or {}, ""))
    except ConfigError:
        return {"the file": "not valid YAML"}


def _flat(value: Any, key: str) -> Iterator[tuple[str, str]]:
    """Items of a list go by their name, so that a new host does not move the others."""
    if isinstance(value, dict):
        for name, part in value.items():
            if key or not name.startswith("x-"):  # it only holds an anchor, perhaps that of a password
                yield from _flat(part, f"{key}.{name}" if key else str(name))
    elif isinstance(value, list) and any(isinstance(item, dict | list) for item in value):
        for place, item in enumerate(value):
            is_named = isinstance(item, dict) and "name" in item and len(item) > 1
            rest = {name: part for name, part in item.items() if name != "name"} if is_named else item
            yield from _flat(rest, f"{key}[{item['name'] if is_named else place}]")
    elif isinstance(value, list):
        yield key, f"[{', '.join(map(str, value))}]"
    else:
        yield key, str(value).lower() if isinstance(value, bool) else str(value)
