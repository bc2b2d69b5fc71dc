"""Changes one value in the text of a YAML file, and no other character.

ruamel.yaml's round trip would drop the zero of `1.30`, and change the indentation.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from ruamel.yaml import events as yaml

from mlops_infra.model.loading.syntax import events
from mlops_infra.model.loading.tree import Keys

__all__ = ["with_value", "without_value"]

_PLAIN = re.compile(r"[A-Za-z][A-Za-z0-9_./-]*|[0-9]{1,3}(\.[0-9]{1,3}){3}([-/][0-9.]+)?")
_WORDS = {"true", "false", "null", "yes", "no", "on", "off", "y", "n"}
_PROPERTIES = r"(?:[&!][^\s,\[\]{}]*+\s*+)*+"
"""The anchor and the tag before a value."""
_GAP = r"(?:\s|#[^\n]*+)*+"


@dataclass(slots=True)
class _Span:
    """Where a value is in the text. `entries`: of a collection, each with its key or None. `target`: of an alias."""

    start: int
    end: int
    kind: type
    is_flow: bool = False
    text: str = ""
    entries: list[tuple[_Span | None, _Span]] = field(default_factory=list)
    target: _Span | None = None

    def place(self, key: str | int) -> int | None:
        if self.kind is list:
            return key if isinstance(key, int) and 0 <= key < len(self.entries) else None
        return next((at for at, (name, _) in enumerate(self.entries) if name and name.text == key), None)


def with_value(text: str, keys: Keys, value: Any) -> str:
    """The text with this value. The caller has checked that its parents are collections or missing."""
    parent, name, rest = _deepest(text, keys)
    if rest and parent.kind is not str:
        return _added(text, parent, rest, value)
    start, end = parent.start, parent.end
    if not parent.is_flow and parent.kind is not str and name is not None:
        start = _after_colon(text, name)
    elif parent.kind is str and parent.target is None:
        # Its anchor stays; its tag would be that of the old value.
        anchor = re.match(r"&[^\s,\[\]{}]*+[ \t]*+", text[start:end])
        start += len(anchor[0]) if anchor else 0
    quote = text[_past(_PROPERTIES, text[:end], start) :][:1] if end > start else ""
    new = _flow(_nested(rest, value), quote)
    if name is not None and ":" not in text[name.end : start]:  # `{key}`
        return f"{text[: name.end]}: {new}{text[name.end :]}"
    return text[:start] + " " * (text[start - 1 : start] not in " \t\n[{,") + new + text[end:]


def without_value(text: str, keys: Keys) -> str:
    """The text without this key or item. Comments on lines of their own before and after it stay."""
    parent, name, rest = _deepest(text, keys[:-1])
    parent = parent.target or parent
    at = None if rest else parent.place(keys[-1])
    if at is None:
        return text
    start, end = _start(text, parent, at), parent.entries[at][1].end
    if parent.is_flow:
        return _without_flow_entry(text, parent, at, start, end)
    line = text.rfind("\n", 0, start) + 1
    if text[line:start].strip():  # after the dash of an item
        if at + 1 < len(parent.entries):
            return text[:start] + text[_start(text, parent, at + 1) :]
        return text[:start] + ("[]" if parent.kind is list else "{}") + text[end:]
    after = text.find("\n", end) + 1 or len(text)
    head = text[:line]
    if len(parent.entries) == 1:
        empty = "[]" if parent.kind is list else "{}"
        if name is None:
            return text[:start] + empty + text[end:]
        colon = _after_colon(text, name)
        colon = _past(r"(?:[ \t]+[&!]\S+)*", text, colon)
        head = f"{text[:colon]} {empty}{text[colon:line]}"
    return head + text[after:]


def _deepest(text: str, keys: Keys) -> tuple[_Span, _Span | None, Keys]:
    """The last value on the way that is in the text, its key, and the rest of the way."""
    stream = iter(events(text, Path()))
    span, name = _span(next(e for e in stream if isinstance(e, yaml.NodeEvent)), stream, text, {}), None
    for depth, key in enumerate(keys):
        if span.target is not None and span.target.kind is not str:
            span = span.target
        if (at := span.place(key)) is None:
            return span, name, keys[depth:]
        name, span = span.entries[at]
    return span, name, ()


def _span(event: Any, stream: Iterator[Any], text: str, anchors: dict[str, _Span]) -> _Span:
    span = _Span(event.start_mark.index, event.end_mark.index, str)
    if isinstance(event, yaml.AliasEvent):
        span.target = anchors[event.anchor]
        span.text = span.target.text
        return span
    anchors[event.anchor] = span
    if isinstance(event, yaml.ScalarEvent):
        span.text = event.value
        if event.style in ("|", ">"):
            span.end = span.start + len(text[span.start : span.end].rstrip())
        return span
    span.kind, span.is_flow = list if isinstance(event, yaml.SequenceStartEvent) else dict, bool(event.flow_style)
    parts = []
    while not isinstance(event := next(stream), yaml.CollectionEndEvent):
        parts.append(_span(event, stream, text, anchors))
    span.entries = [(None, one) for one in parts] if span.kind is list else [*zip(parts[::2], parts[1::2], strict=True)]
    for name, value in span.entries:
        if name is not None and value.start == value.end:  # a parser puts an empty value before the next token
            colon = re.compile(r"[ \t]*:").match(text, name.end)
            value.start = value.end = colon.end() if colon else name.end
    # A block ends after the comments that follow it, which belong to what comes next.
    span.end = event.end_mark.index if span.is_flow else parts[-1].end
    return span


def _start(text: str, parent: _Span, at: int) -> int:
    """Where an entry begins: at its key, or at its dash."""
    name, value = parent.entries[at]
    if name is not None or parent.is_flow:
        return (name or value).start
    before = parent.entries[at - 1][1].end if at else _past(_PROPERTIES, text, parent.start)
    return _past(_GAP, text, before)


def _past(pattern: str, text: str, start: int) -> int:
    found = re.compile(pattern).match(text, start)
    return found.end() if found else start


def _after_colon(text: str, name: _Span) -> int:
    return text.index(":", name.end) + 1


def _added(text: str, parent: _Span, rest: Keys, value: Any) -> str:
    key, below = rest[0], _nested(rest[1:], value)
    if parent.is_flow:
        entry = _flow(below) if parent.kind is list else f"{_flow(key)}: {_flow(below)}"
        at = parent.entries[-1][1].end if parent.entries else parent.end - 1
        return text[:at] + (" " if text[at - 1] == ":" else "") + (", " if parent.entries else "") + entry + text[at:]
    first = _start(text, parent, 0)
    indent = " " * (first - text.rfind("\n", 0, first) - 1)
    lines = []
    while len(rest) > 1 and isinstance(rest[0], str) and isinstance(rest[1], str):
        lines.append(f"{indent}{_flow(rest[0])}:")
        indent, rest = indent + "  ", rest[1:]
    head = "-" if isinstance(rest[0], int) else f"{_flow(rest[0])}:"
    lines.append(f"{indent}{head} {_flow(_nested(rest[1:], value))}")
    end = _past(r"[^\r\n]*", text, parent.end)
    return text[:end] + "".join(("\r\n" if "\r\n" in text else "\n") + line for line in lines) + text[end:]


def _without_flow_entry(text: str, parent: _Span, at: int, start: int, end: int) -> str:
    comma = _past(_GAP, text, end)
    if text[comma] == ",":
        after = text[end:comma] * ("#" in text[end:comma]) + text[comma + 1 :].lstrip(" \t")
        head = text[:start]
    else:
        head, after = text[:start], text[end:]
        if at:
            before = _past(_GAP, text, parent.entries[at - 1][1].end)
            between = text[before + 1 : start]
            head = text[:before] + between * ("\n" in between)
    line = head.rfind("\n") + 1
    rest = re.match(r"[ \t]*(#[^\n]*)?\r?\n", after)
    if rest and not head[line:].strip():  # it had lines of its own
        return head[:line] + after[rest.end() :]
    return head + " " * (after.startswith("#") and not head[-1].isspace()) + after


def _nested(keys: Sequence[str | int], value: Any) -> Any:
    for key in reversed(keys):
        value = [value] if isinstance(key, int) else {key: value}
    return value


def _flow(value: Any, quote: str = "") -> str:
    """A value in one line. `quote`: the first character of the value that it replaces."""
    if isinstance(value, Mapping):
        return "{" + ", ".join(f"{_flow(key)}: {_flow(part)}" for key, part in value.items()) + "}"
    if isinstance(value, list | tuple):
        return "[" + ", ".join(map(_flow, value)) + "]"
    if not isinstance(value, str):
        return json.dumps(value)
    if quote == "'" and value.isprintable():
        return "'" + value.replace("'", "''") + "'"
    # A version with three parts is text anyway, but a new one gets quotes, as in the files of `init`.
    is_version = quote.isdecimal() and re.fullmatch(r"[0-9]+\.[0-9]+\.[0-9]+", value)
    if quote != '"' and (is_version or _PLAIN.fullmatch(value)) and value.lower() not in _WORDS:
        return value
    return '"' + "".join(c if c.isprintable() and c not in '"\\' else _escaped(c) for c in value) + '"'


def _escaped(character: str) -> str:
    return f"\\{character}" if character in '"\\' else f"\\U{ord(character):08x}"
