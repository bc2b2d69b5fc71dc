"""Parses YAML into plain values and records the position of every key and value.

This module converts the nodes of ruamel.yaml itself instead of using a constructor: it reports all duplicate keys (a
constructor stops at the first), keeps the spelling of `1.30`, and ignores tags that create objects. As in YAML 1.2 only
`true` and `false` are booleans; `off`, `yes` and `no` are text.

PyYAML has no positions after loading, and takes `swap: off` for a boolean. pydantic checks the values, because JSON
Schema alone cannot compare two places of a file.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from ruamel.yaml.nodes import MappingNode, ScalarNode, SequenceNode

from mlops_infra.errors import ConfigError
from mlops_infra.model.limits import CONFIG_BYTES, NESTING, VALUES
from mlops_infra.model.loading.files import TOO_DEEP, Unreadable, decoded, read_bytes
from mlops_infra.model.loading.problem import ConfigProblems, Mark, Problem
from mlops_infra.model.loading.syntax import TOO_MANY, compose

__all__ = ["Keys", "Location", "Tree", "parse_tree", "parse_trees", "read_tree", "spell"]

Keys = tuple[str | int, ...]
"""The path of a value, e.g. `("hosts", "masters", 1, "address")`."""

_TEXT_PER_VALUE = 100
"""A long text counts as several values: an alias repeats it."""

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


def read_tree(path: Path) -> Tree:
    """Reads the file. Raises ConfigError if it does not exist, ConfigProblems if it is not readable or not YAML."""
    try:
        return parse_tree(decoded(read_bytes(path, CONFIG_BYTES)), path)
    except Unreadable as error:
        if isinstance(error.__cause__, FileNotFoundError):
            remedy = "create it with `mlops-infra init`, or use another file with `--config FILE`"
            raise ConfigError(f"{path} does not exist", remedy=remedy) from error
        raise ConfigProblems([Problem(Mark(path, error.line, 1), str(error))], path=path) from error


def parse_tree(text: str, path: Path, *, as_ansible: bool = False) -> Tree:
    """Like `read_tree`, for text. `as_ansible`: of two equal keys the last counts, and a value may have any tag."""
    first, *others = parse_trees(text, path, as_ansible=as_ansible) or [Tree(path)]
    if others:
        message, hint = "is not YAML: it has another document", "a file describes one cluster: remove the second `---`"
        lines = text.split("\n")[: others[0].location(()).value.line]
        number = max(n for n, line in enumerate(lines, 1) if n == 1 or line.startswith(("---", "...")))
        raise ConfigProblems([Problem(Mark(path, number, 1, "---"), message, "---", hint=hint)], path=path)
    return first


def parse_trees(text: str, path: Path, *, as_ansible: bool = False) -> list[Tree]:
    """The documents of a text. Raises ConfigProblems."""
    text = text.removeprefix("\ufeff")
    builder, trees = _Builder(text.split("\n"), as_ansible=as_ansible), []
    for node in compose(text, path):
        tree = builder.tree = Tree(path)
        try:
            tree.data = builder.build(node, ())
        except Unreadable as error:
            raise ConfigProblems([Problem(Mark(path), str(error))], path=path) from error
        tree.locations[()] = Location(builder.mark(node), builder.mark(node))
        trees.append(tree)
    return trees


class _Builder:
    """Converts nodes to values, positions and problems."""

    tree: Tree

    def __init__(self, lines: list[str], *, as_ansible: bool) -> None:
        self.lines = lines
        self.as_ansible = as_ansible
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
        self.count += 1 + (len(node.value) // _TEXT_PER_VALUE if isinstance(node, ScalarNode) else 0)
        if self.count > VALUES:
            raise Unreadable(f"{TOO_MANY}, with its aliases expanded")
        if len(self.open) > NESTING:
            raise Unreadable(TOO_DEEP)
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
        value = self.mark(node)
        # The parser puts a missing value before the next token, which may be many lines further down.
        if key is not None and node.start_mark.index == node.end_mark.index:
            value = self.mark(key)
        self.tree.locations[keys] = Location(self.mark(key if key is not None else node), value, raw)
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
            if name in seen and not self.as_ansible:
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
        if tag not in ("str", "timestamp", "value") and not self.as_ansible:
            # Not named: it may be a password.
            self.report(node, "the tag is not supported", keys, "put text that begins with `!` in quotes")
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
