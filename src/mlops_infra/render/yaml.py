"""Writes YAML: the same value always gives the same text.

ruamel.yaml would write YAML 1.2, where `yes` is text. Kubernetes reads YAML 1.1, where it is a boolean.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from mlops_infra.cache import COMPILED

__all__ = ["constant_as_json", "parse_documents", "to_yaml"]

_PLAIN = re.compile(r"[A-Za-z/][A-Za-z0-9_./-]*(:[A-Za-z0-9_./-]+)*")
_RESERVED = {"true", "false", "yes", "no", "on", "off", "y", "n", "null", "nan", "inf"}


def to_yaml(value: Any) -> str:
    """Block-style YAML of dicts, lists and scalars, keys in the order given.

    Strings that are another type in YAML 1.1, which Kubernetes reads, are quoted: `yes`, `1e3`.
    """
    return "\n".join(_lines(value)) + "\n"


def parse_documents(text: str) -> list[dict[str, Any]]:
    """The non-empty documents of a YAML stream, or of the JSON list that `as_json` returns."""
    if text.startswith("[{"):
        found: list[dict[str, Any]] = json.loads(text)
        return found
    from ruamel.yaml import YAML  # takes 40 ms, and most commands do not need it

    return [document for document in YAML(typ="safe").load_all(text) if document]


def constant_as_json(text: str) -> str:
    """The documents of one of the program's own YAML texts, as a JSON list. Parsing is slow, so they are cached."""
    if text not in COMPILED:
        COMPILED[text] = json.dumps(parse_documents(text)).encode()
    return COMPILED[text].decode()


def _lines(value: Any) -> Iterator[str]:
    if isinstance(value, Mapping) and value:
        for key, inner in value.items():
            yield from _entry(f"{_scalar(str(key))}:", inner)
    elif isinstance(value, Sequence) and not isinstance(value, str) and value:
        for inner in value:
            first, *rest = _lines(inner)
            yield f"- {first}"
            yield from (f"  {line}" for line in rest)
    else:
        yield _scalar(value)


def _entry(head: str, value: Any) -> Iterator[str]:
    if value and isinstance(value, Mapping | Sequence) and not isinstance(value, str):
        yield head
        yield from (f"  {line}" for line in _lines(value))
    else:
        yield f"{head} {_scalar(value)}"


def _scalar(value: Any) -> str:
    if isinstance(value, str) and _PLAIN.fullmatch(value) and value.lower() not in _RESERVED:
        return value
    return json.dumps(value, ensure_ascii=False)
