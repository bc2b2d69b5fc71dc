"""Parses inventories in INI format by the rules of Ansible's `ini` plugin."""

from __future__ import annotations

import ast
import re
import shlex
import warnings
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from mlops_infra.app.init.ansible.groups import Groups
from mlops_infra.errors import ConfigError
from mlops_infra.model.limits import INVENTORY_LINE
from mlops_infra.model.loading.masked_lines import masked_line

__all__ = ["parse_ini"]

SECTION = re.compile(r"\[([^:\]\s]+)(?::(\w+))?\]\s*(?:#.*)?")


def parse_ini(text: str, path: Path, groups: Groups) -> None:
    """Adds to the groups. Raises ConfigError with the line of the first mistake."""
    group, kind = "ungrouped", "hosts"
    groups.add(group)
    defined, named = {"all", *groups.hosts}, dict[str, int]()
    for number, line in _lines(text, path):
        try:
            if section := SECTION.fullmatch(line):
                group, kind = section[1], section[2] or "hosts"
                if kind not in ("hosts", "children", "vars"):
                    raise ValueError(f"`{line}` is not a valid section: its end is not `:vars` or `:children`")
                groups.add(group)
                if kind == "vars":
                    named.setdefault(group, number)
                else:
                    defined.add(group)
            elif line.startswith("[") and line.endswith("]"):
                raise ValueError(f"`{line}` is not a valid section: names of groups have no spaces")
            elif kind == "vars":
                groups.variables[group].update([_variable(line)])
            elif kind == "children":
                child = re.split(r"[\s#]", line)[0]
                groups.add(child)
                named.setdefault(child, number)
                groups.children[group].append(child)
            else:
                pattern, *words = _words(line)
                groups.add_hosts(group, pattern, dict(map(_variable, words)))
        except ValueError as error:
            # A password with a space looks like several words.
            said = str(error) if masked_line([line], 0) == line else re.sub("^`.*` (?=is not)", "a word ", str(error))
            raise ConfigError(f"{path}:{number}: {said}") from None
    if missing := next((group for group in named if group not in defined), None):
        raise ConfigError(
            f"{path}:{named[missing]}: there is no group `{missing}`", remedy=f"correct the name, or add `[{missing}]`"
        )


def _lines(text: str, path: Path) -> Iterator[tuple[int, str]]:
    """With their numbers, and without comments."""
    for number, line in enumerate(map(str.strip, text.splitlines()), 1):
        if len(line) > INVENTORY_LINE:
            raise ConfigError(f"{path}:{number}: the line is longer than the limit of {INVENTORY_LINE:,} characters")
        if line and line[0] not in "#;":
            yield number, line


def _words(line: str) -> list[str]:
    # shlex is slow, and most lines have no quotes.
    return shlex.split(line, comments=True) if re.search(r"[\"'\\#]", line) else line.split()


def _variable(text: str) -> tuple[str, Any]:
    name, equals, value = text.partition("=")
    if not equals:
        raise ValueError(f"`{text}` is not `name=value`")
    return name.strip(), _value(value.strip())


def _value(text: str) -> Any:
    """The Python literal, which may have a comment after it; else the text as it is."""
    try:
        with warnings.catch_warnings():
            warnings.simplefilter("ignore", SyntaxWarning)
            return ast.literal_eval(text)
    except ValueError, SyntaxError, TypeError, MemoryError, RecursionError:
        return text
