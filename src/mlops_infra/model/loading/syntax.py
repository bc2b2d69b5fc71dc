"""The syntax of YAML: the limits, and what a syntax error means."""

from __future__ import annotations

import re
from contextlib import suppress
from pathlib import Path
from typing import Any

from ruamel.yaml import YAML
from ruamel.yaml.error import MarkedYAMLError, YAMLError
from ruamel.yaml.events import CollectionEndEvent, CollectionStartEvent, ScalarEvent
from ruamel.yaml.parser import Parser

from mlops_infra.model.limits import NESTING, VALUES
from mlops_infra.model.loading.files import TOO_DEEP, Unreadable
from mlops_infra.model.loading.masked_lines import masked_line
from mlops_infra.model.loading.problem import ConfigProblems, Mark, Problem

__all__ = ["TOO_MANY", "compose", "events"]

TOO_MANY = f"has more than the limit of {VALUES:,} values"
_SURROGATE = re.compile(r"[\ud800-\udfff]")
"""Half a character, escaped as in JSON. The parser returns text that cannot be encoded."""
_TABS = re.compile(
    r"""("[^"\n]*+"|'[^'\n]*+')|^ *+(?:-[ \t]++)++|(?<![ \t])[ \t]++(?=#|\r?$)|(?<=[:,\[{])[ \t]++""", re.MULTILINE
)
"""Quoted text, and where YAML allows tabs and the parser does not: after a sign, before a comment or line end."""


def compose(text: str, path: Path, most: int = VALUES) -> list[Any]:
    """The nodes of each document. `most`: the limit of values. Raises ConfigProblems."""
    return _read(text, path, most)[1]


def events(text: str, path: Path) -> list[Any]:
    """The parser's events, which unlike nodes tell where an alias stands. Raises ConfigProblems."""
    return _read(text, path, VALUES)[0]


def _read(text: str, path: Path, most: int) -> tuple[list[Any], list[Any]]:
    try:
        with suppress(YAMLError):
            return _parsed(text, most)
        spaced = _TABS.sub(lambda found: found[1] or found[0].replace("\t", " "), text)
        return _parsed(spaced, most)
    except Unreadable as error:
        raise ConfigProblems([Problem(Mark(path, error.line, 1), str(error))], path=path) from error
    # ruamel.yaml asserts the version in `%YAML`, and converts escapes without a check.
    except (YAMLError, ValueError, AssertionError, OverflowError) as error:
        raise ConfigProblems([_syntax_problem(error, path, text.split("\n"))], path=path) from None


def _parsed(text: str, most: int) -> tuple[list[Any], list[Any]]:
    yaml = YAML(typ="safe", pure=True)
    yaml.Parser = _LimitedParser
    parser = yaml.parser
    parser.most = most
    yaml.composer.warn_double_anchors = False
    nodes = list(yaml.compose_all(text))
    return parser.events, nodes


class _LimitedParser(Parser):
    """Keeps the events that the composer takes, and stops it at our limits. The composer is recursive."""

    def __init__(self, loader: Any) -> None:
        super().__init__(loader)
        self.most = VALUES
        self.events: list[Any] = []
        self._depth = 0

    def get_event(self) -> Any:
        event = super().get_event()
        self._depth += isinstance(event, CollectionStartEvent) - isinstance(event, CollectionEndEvent)
        if self._depth > NESTING:
            raise Unreadable(TOO_DEEP, event.start_mark.line + 1)
        # A value in a mapping has an event for its key too, and a collection one for its end.
        if len(self.events) > 2 * self.most:
            raise Unreadable(f"has more than the limit of {self.most:,} values")
        if isinstance(event, ScalarEvent) and _SURROGATE.search(event.value):
            raise Unreadable("is not YAML: found invalid Unicode character escape code", event.start_mark.line + 1)
        self.events.append(event)
        return event


def _syntax_problem(error: Exception, path: Path, lines: list[str]) -> Problem:
    if not isinstance(error, MarkedYAMLError):
        return Problem(Mark(path), f"is not YAML: {str(error).splitlines()[0]}")
    place = error.problem_mark or error.context_mark
    line = place.line if place else 0
    column = place.column if place else 0
    if line >= len(lines):
        line, column = len(lines) - 1, 0
    text, shown = lines[line], masked_line(lines, line)
    reason = error.problem or "syntax error"
    before = next((number for number in reversed(range(line)) if lines[number].partition("#")[0].strip(" ")), line)
    hint = ""
    if "\t" in text[: column + 1] and not text[:column].strip():
        hint = "indent with spaces: YAML does not allow tabs here"
    elif odd := next((number + 1 for number in (line, before) if "\u00a0" in lines[number]), 0):
        where = "it" if odd == line + 1 else f"line {odd}"
        hint = f"{where} contains the character U+00A0, which only looks like a space"
    elif shown != text:
        hint = "put a password with special characters in single quotes"
    elif "mapping values are not allowed" in reason:
        hint = "check the indentation and the space after each colon, and put text with `: ` in quotes"
    elif "could not find expected ':'" in reason:
        hint = "a key needs a colon and a space after it"
    if shown != text:
        # The parser quotes what it found.
        reason = re.split(r",? (?:but )?(?:found|got) |\s*['\"]", reason)[0]
    return Problem(Mark(path, line + 1, column + 1, shown), f"is not YAML: {reason}", shown.strip(), hint=hint)
