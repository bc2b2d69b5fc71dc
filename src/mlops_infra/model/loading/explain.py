"""Translates errors of pydantic into messages about cluster.yaml."""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from typing import Any

from mlops_infra.model.loading.problem import Problem
from mlops_infra.model.loading.suggest import allowed_values, did_you_mean, keys_of, section_at, suggest_key
from mlops_infra.model.loading.tree import Keys, Tree, spell

__all__ = ["explain"]

KINDS: Mapping[type, str] = {
    list: "a list",
    dict: "a mapping of keys",
    str: "text",
    bool: "true or false",
    int: "a number",
    float: "a number with a fraction",
}

WANTED = {
    "string_type": "text",
    "int_type": "a whole number",
    "int_parsing": "a whole number",
    "int_from_float": "a whole number",
    "float_type": "a number",
    "float_parsing": "a number",
    "bool_type": "`true` or `false`",
    "bool_parsing": "`true` or `false`",
    "tuple_type": "a list (lines that begin with `- `)",
    "dict_type": "a mapping (`key: value` lines)",
    "model_type": "a mapping (`key: value` lines)",
    "model_attributes_type": "a mapping (`key: value` lines)",
}


LOOKALIKES = {
    "–": "-",
    "—": "-",
    "‑": "-",
    "−": "-",
    "“": '"',
    "”": '"',
    "„": '"',
    "‘": "'",
    "’": "'",
    "\u00a0": "a space",
}
"""What word processors and web pages write instead of the characters that are meant."""


ENDPOINTS: tuple[Keys, ...] = (("control_plane_endpoint",), ("lb", "external"))


def explain(item: Mapping[str, Any], keys: Keys, tree: Tree) -> Problem:
    """Converts one error of pydantic to a Problem; `keys` is its position in the document."""
    kind = str(item["type"])
    place = tree.location(keys)
    there = keys in tree.locations
    name = str(keys[-1]) if keys else ""
    if kind == "missing":
        return _missing(keys, tree)
    if kind == "extra_forbidden":
        section = spell(keys[:-1])
        message = f"unknown key `{name}`" + (f" in `{section}`" if section else "")
        return Problem(place.key, message, name, spell(keys), _lookalike(name) or _glued(name) or suggest_key(keys))
    is_key = item["loc"][-1:] == ("[key]",)
    mark = place.value if there and not is_key else place.key
    offending = name if is_key else place.raw or name
    message, hint = _value(kind, item, keys, place.raw)
    return Problem(mark, message, offending, spell(keys), hint)


def _missing(keys: Keys, tree: Tree) -> Problem:
    parent = tree.location(keys[:-1])
    section = spell(keys[:-1])
    message = f"`{keys[-1]}` is missing" + (f" in `{section}`" if section else "")
    mark = parent.key if keys[:-1] in tree.locations else parent.value
    return Problem(mark, message, str(keys[-1]), spell(keys), _how_many(keys))


def _how_many(keys: Keys) -> str:
    return "use one master, or three for high availability" if keys[-1] == "masters" else ""


def _value(kind: str, item: Mapping[str, Any], keys: Keys, raw: str) -> tuple[str, str]:
    """The message and the hint for a wrong value."""
    name = spell(keys)
    given = item.get("input")
    if kind == "value_error":
        has_port = keys in ENDPOINTS and re.search(r":\d+/?$", raw)
        return f"`{name}`: {item['ctx']['error']}", "the port belongs in `lb.api_port`" if has_port else _lookalike(raw)
    if kind == "literal_error":
        allowed = allowed_values(keys)
        known = " or ".join(f"`{v}`" for v in allowed)
        return f"`{name}` cannot be `{raw or given}`", did_you_mean(str(given), allowed) or f"allowed: {known}"
    if given is None:
        section = section_at(keys[:-1])
        own = section.file_keys().get(str(keys[-1])) if section else None
        if own and own.is_required():
            return f"`{name}` has no value", "set one"
        empty = "" if section else ', `""` for an empty one'
        return f"`{name}` has no value", f"set a value{empty}, or remove the line"
    if kind in ("greater_than_equal", "less_than_equal", "greater_than", "less_than"):
        if str(keys[-1]).endswith("node_port"):
            return f"`{name}` is {given}: node ports are between 30000 and 32767", ""
        if str(keys[-1]).endswith("port"):
            return f"`{name}` is {given}: ports are between 1 and 65535", ""
        limit = str(item["msg"]).removeprefix("Input should be ")
        return f"`{name}` is {given}: it must be {limit}", ""
    if kind == "too_short":
        return f"`{name}` is empty", _how_many(keys)
    if kind in WANTED:
        found = next((text for known, text in KINDS.items() if isinstance(given, known)), "something else")
        return f"`{name}` must be {WANTED[kind]}, not {found}", _rewritten(kind, keys, given)
    return f"`{name}`: {item['msg']}", ""


def _lookalike(text: str) -> str:
    found = next((c for c in text if c in LOOKALIKES), "")
    return f"it contains the character U+{ord(found):04X}, which only looks like {LOOKALIKES[found]}" if found else ""


def _glued(text: str) -> str:
    """For `key:value`, which YAML reads as one word."""
    found = re.match(r"[\w-]+:(?=[^\s/])", text)
    return f"a key needs a space after its colon: `{found[0]} `" if found else ""


def _rewritten(kind: str, keys: Keys, given: Any) -> str:
    """How to write a value of another type, as far as that is clear."""
    if kind.startswith(("model_", "dict_")) and isinstance(given, str) and (hint := _lookalike(given) or _glued(given)):
        return hint
    if kind.startswith("model_"):
        section = section_at(keys)
        return f"known here: {', '.join(keys_of(section))}" if section else ""
    element = section_at((*keys, 0))
    if kind == "tuple_type" and isinstance(given, str) and not element:
        return f"write {json.dumps([part.strip() for part in given.split(',')], ensure_ascii=False)}"
    if kind == "tuple_type" and isinstance(given, dict) and given and element and "name" in keys_of(element):
        return f"write `- name: {next(iter(given))}` instead of `{next(iter(given))}:`"
    if kind == "dict_type" and isinstance(given, list) and given and isinstance(given[0], dict) and "name" in given[0]:
        return f"write `{given[0]['name']}:` instead of `- name: {given[0]['name']}`"
    if kind == "string_type" and len(keys) > 1 and str(keys[-2]).endswith("_args") and isinstance(given, list | dict):
        # YAML's `true` is True here.
        parts = [f"{k}={v}" for k, v in given.items()] if isinstance(given, dict) else map(str, given)
        return f"write {json.dumps(','.join(parts).replace('=True', '=true').replace('=False', '=false'))}"
    return ""
