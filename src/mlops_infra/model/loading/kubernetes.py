"""Reads YAML as kubectl and Helm do: `yes` is true, `0644` is octal, and a date is text."""

from __future__ import annotations

import re
from itertools import count
from pathlib import Path
from typing import Any

from mlops_infra.model.limits import ADDON_VALUES
from mlops_infra.model.loading.problem import ConfigProblems
from mlops_infra.model.loading.syntax import compose
from mlops_infra.model.loading.tree import TAG

__all__ = ["kubernetes_documents"]

_WORDS = {
    spelling: value
    for words, value in (("y yes true on", True), ("n no false off", False))
    for word in words.split()
    for spelling in (word, word.capitalize(), word.upper())
}


def kubernetes_documents(text: str) -> list[dict[str, Any]]:
    """The documents that are not empty. Raises ValueError; its text has the line, but not the line's content."""
    try:
        nodes = compose(text, Path(), ADDON_VALUES)
    except ConfigProblems as error:
        first = error.problems[0]
        message = "; ".join(filter(None, (first.message, first.hint)))
        raise ValueError(f"line {first.mark.line} {message}" if first.mark.line else message) from None
    counter = count()

    def built(node: Any) -> Any:
        if next(counter) > 2 * ADDON_VALUES:
            raise ValueError(f"has more than the limit of {ADDON_VALUES:,} values")
        if node.id == "scalar":
            return _scalar(node)
        if node.id == "sequence":
            return [built(item) for item in node.value]
        merged, own = dict[str, Any](), dict[str, Any]()
        for key, inner in node.value:
            value = built(inner)
            if str(key.tag) != f"{TAG}merge":
                name = built(key)
                own[str(name).lower() if isinstance(name, bool) else str(name)] = value
                continue
            for other in reversed(value) if isinstance(value, list) else (value,):
                merged |= _mapping(other, inner)
        return merged | own

    try:
        return [_mapping(value, node) for node in nodes if (value := built(node)) not in (None, {})]
    except RecursionError:
        raise ValueError("has an alias that contains itself") from None


def _mapping(value: Any, node: Any) -> dict[str, Any]:
    if not isinstance(value, dict):
        raise ValueError(f"line {node.start_mark.line + 1} is not a mapping of keys to values")
    return value


def _scalar(node: Any) -> Any:
    kind, text = str(node.tag).removeprefix(TAG), str(node.value)
    digits = text.replace("_", "")
    if kind == "null":
        return None
    if not node.style and text in _WORDS:
        return _WORDS[text]
    try:
        if kind == "int" and re.fullmatch(r"[-+]?0[0-9]+", digits):
            return int(digits, 8 if re.fullmatch(r"[-+]?[0-7]+", digits) else 10)
        return int(digits, 0) if kind == "int" else float(digits) if kind == "float" else text
    except ValueError:
        return text
