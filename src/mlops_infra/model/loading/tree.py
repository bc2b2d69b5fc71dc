"""Parses YAML into plain values and records the position of every key and value.

This module converts the nodes of ruamel.yaml itself instead of using a constructor: it reports all duplicate keys (a
constructor stops at the first), keeps the spelling of `1.30`, and ignores tags that create objects. As in YAML 1.2 only
`true` and `false` are booleans; `off`, `yes` and `no` are text.
"""

from __future__ import annotations

import re
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from ruamel.yaml import YAML
from ruamel.yaml.error import MarkedYAMLError, YAMLError
from ruamel.yaml.nodes import MappingNode, ScalarNode, SequenceNode

from mlops_infra.errors import ConfigError
from mlops_infra.model.loading.problem import ConfigProblems, Mark, Problem

__all__ = ["Keys", "Location", "Tree", "parse_tree", "read_tree", "spell"]

Keys = tuple[str | int, ...]
"""The path of a value, e.g. `("hosts", "masters", 1, "address")`."""

MAX_NODES = 100_000
"""The limit for nested aliases, which can expand to billions of values."""

TAG = "tag:yaml.org,2002:"


@dataclass(frozen=True, slots=True)
class Location:
    """The positions of a key and its value, and the text of the value in the file (scalars only)."""

    key: Mark
    value: Mark
    raw: str = ""


@dataclass(slots=True)
class Tree:
    """A document as plain values, with the position of each."""

    path: Path
    data: Any = None
    locations: dict[Keys, Location] = field(default_factory=dict)
    problems: list[Problem] = field(default_factory=list)
    """Errors such as duplicate keys, with which the document can still be read."""

    def location(self, keys: Keys) -> Location:
        """The position of a value, or of the nearest parent that is in the file."""
        while keys not in self.locations and keys:
            keys = keys[:-1]
        return self.locations.get(keys) or Location(Mark(self.path), Mark(self.path))


def spell(keys: Keys) -> str:
    """The path as text, e.g. `hosts.masters[1].address`."""
    text = ""
    for key in keys:
        text += f"[{key}]" if isinstance(key, int) else f".{key}" if text else str(key)
    return text


_AMBIGUOUS = re.compile("[\t\x85\u2028\u2029\ufeff]")
"""Characters that libyaml and ruamel's own parser treat differently."""
_SURROGATE = re.compile(r"\\(u|U0000)[dD][89a-fA-F]")
"""Half a character, escaped as in JSON. libyaml refuses it; ruamel's own parser returns text that cannot be encoded."""


def read_tree(path: Path) -> Tree:
    """Reads the file. Raises ConfigError if it does not exist, ConfigProblems if it is not readable or not YAML."""
    try:
        text = path.read_bytes().decode("utf-8-sig")
    except OSError as error:
        raise _unreadable(error, path) from error
    except UnicodeDecodeError as error:
        line = error.object.count(b"\n", 0, error.start) + 1
        message = "is not UTF-8 text: save the file as UTF-8"
        raise ConfigProblems([Problem(Mark(path, line, 1), message)], path=path) from error
    return parse_tree(text, path)


def parse_tree(text: str, path: Path) -> Tree:
    """Like `read_tree`, for text."""
    lines = text.split("\n")
    try:
        node = _compose(text)
    except (YAMLError, ValueError) as error:
        raise ConfigProblems([_syntax_problem(error, path, lines)], path=path) from error
    builder = _Builder(Tree(path), lines)
    try:
        builder.tree.data = builder.build(node, ()) if node is not None else None
    except _TooLargeError as error:
        problem = Problem(Mark(path), "expands to too many values: remove the nested aliases")
        raise ConfigProblems([problem], path=path) from error
    if node is not None:
        mark = builder.mark(node)
        builder.tree.locations[()] = Location(mark, mark)
    return builder.tree


def _compose(text: str) -> Any:
    """Parses with libyaml, which is eight times as fast; ruamel's own parser reports errors better."""
    if _SURROGATE.search(text):
        return YAML(typ="safe").compose(text)
    if not _AMBIGUOUS.search(text):
        with suppress(YAMLError, ValueError):
            return YAML(typ="safe").compose(text)
    return YAML(typ="safe", pure=True).compose(text)


def _unreadable(error: OSError, path: Path) -> ConfigError:
    if isinstance(error, FileNotFoundError):
        remedy = "create it with `mlops-infra init`, or use another file with `--config FILE`"
        return ConfigError(f"{path} does not exist", remedy=remedy)
    return ConfigProblems([Problem(Mark(path), f"cannot be read: {error.strerror}")], path=path)


def _syntax_problem(error: Exception, path: Path, lines: list[str]) -> Problem:
    if not isinstance(error, MarkedYAMLError):
        return Problem(Mark(path), f"is not YAML: {str(error).splitlines()[0]}")
    place = error.problem_mark or error.context_mark
    line = place.line if place else 0
    column = place.column if place else 0
    if line >= len(lines):
        line, column = len(lines) - 1, 0
    text = lines[line]
    reason = error.problem or "syntax error"
    hint = ""
    if "\t" in text[: column + 1]:
        hint = "indent with spaces: YAML does not allow tabs here"
    elif "mapping values are not allowed" in reason:
        hint = "check the indentation, and put text with `: ` in quotes"
    elif "another document" in reason:
        hint = "a file describes one cluster: remove the second `---`"
    elif "could not find expected ':'" in reason:
        hint = "a key needs a colon and a space after it"
    return Problem(Mark(path, line + 1, column + 1, text), f"is not YAML: {reason}", text.strip(), hint=hint)


class _TooLargeError(Exception):
    pass


class _Builder:
    """Converts nodes to values, positions and problems."""

    def __init__(self, tree: Tree, lines: list[str]) -> None:
        self.tree = tree
        self.lines = lines
        self.count = 0
        self.open: list[int] = []

    def mark(self, node: Any) -> Mark:
        at = node.start_mark
        text = self.lines[at.line] if at.line < len(self.lines) else ""
        return Mark(self.tree.path, at.line + 1, at.column + 1, text)

    def report(self, node: Any, message: str, keys: Keys, hint: str = "") -> None:
        offending = str(node.value) if isinstance(node, ScalarNode) else ""
        self.tree.problems.append(Problem(self.mark(node), message, offending, spell(keys), hint))

    def build(self, node: Any, keys: Keys) -> Any:
        self.count += 1
        if self.count > MAX_NODES:
            raise _TooLargeError
        if isinstance(node, ScalarNode):
            return self.scalar(node, keys)
        if id(node) in self.open:
            self.report(node, "contains itself", keys)
            return None
        self.open.append(id(node))
        try:
            if isinstance(node, SequenceNode):
                return [self.item(child, (*keys, index)) for index, child in enumerate(node.value)]
            return self.mapping(node, keys)
        finally:
            self.open.pop()

    def item(self, node: Any, keys: Keys, key: Any = None) -> Any:
        raw = str(node.value) if isinstance(node, ScalarNode) else ""
        self.tree.locations[keys] = Location(self.mark(key if key is not None else node), self.mark(node), raw)
        return self.build(node, keys)

    def mapping(self, node: MappingNode, keys: Keys) -> dict[str, Any]:
        result: dict[str, Any] = {}
        merged: dict[str, Any] = {}
        seen: dict[str, int] = {}
        for key, value in node.value:
            if not isinstance(key, ScalarNode):
                self.report(key, "a key must be plain text", keys)
                continue
            name = str(key.value)
            if _tag(key) == "merge":
                merged.update(self.merge(value, keys))
                continue
            if name in seen:
                self.report(key, f"`{name}` is defined twice", (*keys, name), f"first in line {seen[name]}")
                continue
            seen[name] = key.start_mark.line + 1
            result[name] = self.item(value, (*keys, name), key)
        return {**merged, **result}

    def merge(self, node: Any, keys: Keys) -> dict[str, Any]:
        result: dict[str, Any] = {}
        # The first of several mappings takes precedence (YAML merge key type).
        for source in reversed(node.value) if isinstance(node, SequenceNode) else [node]:
            value = self.build(source, keys)
            if isinstance(value, dict):
                result.update(value)
            else:
                self.report(source, "`<<` needs a mapping", keys)
        return result

    def scalar(self, node: ScalarNode, keys: Keys) -> Any:
        tag, text = _tag(node), str(node.value)
        if tag == "null":
            return None
        if tag == "bool":
            return text.lower() == "true"
        if tag in ("int", "float"):
            return _number(tag, text)
        if tag not in ("str", "timestamp", "value"):
            self.report(node, f"the tag `{tag}` is not supported", keys)
        return text


def _tag(node: ScalarNode) -> str:
    # ruamel.yaml stores an implicit tag as text, and an explicit one as an object that converts to text.
    return str(node.tag).removeprefix(TAG)


class _Written:
    """A number that prints as the file spells it: where text is wanted, `007` and `1.10` stay so."""

    written = ""

    def __str__(self) -> str:
        return self.written


class _Int(_Written, int):
    pass


class _Float(_Written, float):
    pass


def _number(tag: str, text: str) -> int | float | str:
    """The number, or the text if Python cannot parse it; the model then reports an error."""
    plain = text.replace("_", "").lower()
    number: _Int | _Float
    try:
        if tag == "int":
            number = _Int(plain, 0) if plain.lstrip("+-").startswith(("0x", "0o", "0b")) else _Int(plain)
        else:
            number = _Float(plain.replace(".inf", "inf").replace(".nan", "nan"))
    except ValueError:
        return text
    number.written = text
    return number
