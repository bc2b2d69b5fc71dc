"""The user's rule files, as Prometheus reads them (its model/rulefmt)."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from functools import cache
from pathlib import Path
from typing import Any

from mlops_infra.model.loading.problem import ConfigProblems, Mark, Problem
from mlops_infra.model.loading.suggest import did_you_mean
from mlops_infra.model.loading.tree import Keys, Tree, parse_trees
from mlops_infra.model.releases.upgrade_path import is_older
from mlops_infra.render import to_yaml

__all__ = ["RuleFile", "read_rules"]

_GROUP = ("name", "interval", "query_offset", "limit", "labels", "rules")
_RULE = ("alert", "record", "expr", "for", "keep_firing_for", "labels", "annotations")
_OF_THANOS = "partial_response_strategy"
"""The operator leaves it out for Prometheus."""
_TIME = re.compile(r"0|(?=.)([0-9]+y)?([0-9]+w)?([0-9]+d)?([0-9]+h)?([0-9]+m)?([0-9]+s)?([0-9]+ms)?")
_CERTAIN = ("unclosed", "unexpected end", "unterminated", "expected type")
"""Errors of a query in every release."""
_FUNCTIONS = (
    "humanize", "humanize1024", "humanizeDuration", "humanizePercentage", "humanizeTimestamp", "toTime", "toDuration",
    "parseDuration", "query", "first", "label", "value", "strvalue", "sortByLabel", "title", "toUpper", "toLower",
    "stripPort", "stripDomain", "match", "reReplaceAll", "graphLink", "tableLink", "safeHtml", "urlQueryEscape", "args",
    "print", "printf", "println", "urlquery", "html", "js", "len", "index", "slice", "call", "not", "and", "or", "eq",
    "ne", "lt", "le", "gt", "ge",
)  # fmt: skip
"""Of templates: those of Prometheus (template/template.go) and of Go."""
_LONGEST_QUERY = 5_000
"""The parser is recursive. Prometheus itself checks longer ones."""


@dataclass(slots=True)
class RuleFile:
    """`parts`: the text of each file for Prometheus, with the names of its groups. `alerts`: the position, name and
    severity of each."""

    parts: list[tuple[str, tuple[str, ...]]] = field(default_factory=list)
    alerts: list[tuple[Mark, str, str]] = field(default_factory=list)
    errors: list[Problem] = field(default_factory=list)
    warnings: list[Problem] = field(default_factory=list)


@cache
def read_rules(text: str, path: Path, version: str) -> RuleFile:
    """`version`: of Prometheus. A file that it reads as it is keeps its text."""
    found = RuleFile()
    try:
        trees = [tree for tree in parse_trees(text, path) if tree.data is not None]
    except ConfigProblems as error:
        found.errors += error.problems
        return found
    for tree in trees:
        found.errors += tree.problems
        reader = _Reader(tree, found, is_old=is_older(version, "3"))
        for keys, holder in reader.holders((), tree.data):
            names = reader.groups(keys, holder)
            # Its parser refuses a tab in some places where YAML allows one.
            is_plain = not keys and len(trees) == 1 and not re.search(r"(?m)^ *-\t|^ *\t\s*$", text)
            found.parts.append((text if is_plain else to_yaml({"groups": _plain(holder.get("groups"), 0)}), names))
    if not trees:
        found.parts.append((text, ()))
        found.warnings.append(Problem(Mark(path), "is empty: it has no rules"))
    return found


def _plain(value: Any, depth: int, key: str = "") -> Any:
    """Numbers as the file spells them: Prometheus reads all but a group's `limit` as text."""
    if isinstance(value, Mapping):
        return {k: _plain(v, depth + 1, k) for k, v in value.items() if depth > 1 or k != _OF_THANOS}
    if isinstance(value, list):
        return [_plain(item, depth + 1) for item in value]
    return value if value is None or (key, depth) == ("limit", 2) else _text(value)


def _text(value: Any) -> str:
    return "" if value is None else str(value).lower() if isinstance(value, bool) else str(value)


@dataclass(frozen=True, slots=True)
class _Reader:
    """Checks one document. `is_old`: for Prometheus 2."""

    tree: Tree
    found: RuleFile
    is_old: bool

    def holders(self, keys: Keys, value: Any) -> Iterator[tuple[Keys, Mapping[str, Any]]]:
        """The mappings with the key `groups`."""
        kind = value.get("kind") if isinstance(value, Mapping) else None
        if kind in ("List", "PrometheusRuleList"):
            for index, item in enumerate(self._list(keys, value, "items")):
                yield from self.holders((*keys, "items", index), item)
        elif kind and kind != "PrometheusRule":
            self._report((*keys, "kind"), f"a {kind} has no rules, and is not applied", warning=True)
        elif kind:
            if self._has((*keys, "spec"), value.get("spec"), ("groups",), "`spec`"):
                yield (*keys, "spec"), value["spec"]
        elif self._has(keys, value, ("groups",), "a rule file"):
            yield keys, value

    def groups(self, keys: Keys, holder: Mapping[str, Any]) -> tuple[str, ...]:
        """Their names."""
        names: dict[str, None] = {}
        known = (*(key for key in _GROUP if key != "labels" or not self.is_old), *([_OF_THANOS] if keys else []))
        for index, group in enumerate(self._list(keys, holder, "groups")):
            at = (*keys, "groups", index)
            if not self._has(at, group, known, "a group"):
                continue
            if not (name := _text(group.get("name"))) or name in names:
                self._report((*at, "name"), f"two groups have the name `{name}`" if name else "a group has no name")
            names[name] = None
            self._values(at, group)
            if not isinstance(group.get("limit") or 0, int):
                self._report((*at, "limit"), "`limit` must be a whole number")
            for place, rule in enumerate(self._list(at, group, "rules")):
                if self._has((*at, "rules", place), rule, _RULE, "a rule"):
                    self._rule((*at, "rules", place), rule, group)
        return tuple(names)

    def _rule(self, keys: Keys, rule: Mapping[str, Any], group: Mapping[str, Any]) -> None:
        if bool(_text(rule.get("alert"))) == bool(_text(rule.get("record"))):
            self._report(keys, "a rule needs either `alert` or `record`")
        elif rule.get("record") and (extra := [key for key in ("for", "annotations") if rule.get(key)]):
            self._report((*keys, extra[0]), f"a recording rule cannot have `{extra[0]}`")
        elif rule.get("alert"):
            labels = (one["labels"] for one in (rule, group) if isinstance(one.get("labels"), Mapping))
            severity = next((_text(one["severity"]) for one in labels if "severity" in one), "")
            self.found.alerts.append((self.tree.location(keys).value, _text(rule["alert"]), severity))
        self._values(keys, rule)
        for key in ("labels", "annotations") if rule.get("alert") else ():
            for name, text in rule[key].items() if isinstance(rule.get(key), Mapping) else ():
                self._template((*keys, key, name), _text(text))
        if not (query := _text(rule.get("expr")).strip()):
            self._report(keys, "a rule needs `expr`")
        elif error := _query_error(query, is_old=self.is_old):
            # The language of Prometheus 3 still grows, and may be ahead of the parser.
            self._report(
                (*keys, "expr"),
                f"this is not a valid query: {error}",
                warning=not (self.is_old or error.startswith(_CERTAIN)),
            )

    def _template(self, keys: Keys, text: str) -> None:
        """The two usual mistakes. Prometheus itself finds the others."""
        _, *actions = text.split("{{")
        if actions and "}}" not in actions[-1] and not re.search(r"[\"`]", "".join(actions)):
            self._report(keys, "the template has `{{` without `}}`")
        for name in re.findall(r"\|\s*([A-Za-z]\w*)[^{}\"`]{0,200}\}\}", re.sub(r'"[^"]*"|`[^`]*`', '""', text)):
            if name not in _FUNCTIONS and (hint := did_you_mean(name, _FUNCTIONS)):
                self._report(keys, f"templates have no function `{name}`", hint, warning=not self.is_old)

    def _values(self, keys: Keys, part: Mapping[str, Any]) -> None:
        for key in ("interval", "query_offset", "for", "keep_firing_for"):
            if (text := _text(part.get(key))) and not _TIME.fullmatch(text):
                self._report((*keys, key), f"`{text}` is not a time such as 30s, 5m or 1h30m")
        for key in ("labels", "annotations"):
            given = part.get(key) or {}
            if not isinstance(given, Mapping) or any(isinstance(one, Mapping | list) for one in given.values()):
                self._report((*keys, key), f"`{key}` must be a mapping of texts", "put `{{ … }}` in quotes")
            elif self.is_old and (wrong := [name for name in given if not re.fullmatch(r"[A-Za-z_]\w*", name)]):
                self._report((*keys, key, wrong[0]), f"`{wrong[0]}` is not a name of letters, digits and `_`")

    def _has(self, keys: Keys, value: Any, known: tuple[str, ...], what: str) -> bool:
        """Whether it is a mapping; it reports keys that Prometheus refuses."""
        if not isinstance(value, Mapping):
            self._report(keys, f"{what} must be a mapping with `{known[0]}`")
            return False
        for key in (key for key in value if key not in known):
            hint = did_you_mean(key, known) or f"known here: {', '.join(known)}"
            self.found.errors.append(Problem(self.tree.location((*keys, key)).key, f"{what} has no `{key}`", hint=hint))
        return True

    def _list(self, keys: Keys, holder: Mapping[str, Any], key: str) -> list[Any]:
        if isinstance(value := holder.get(key) or [], list):
            return value
        self._report((*keys, key), f"`{key}` must be a list")
        return []

    def _report(self, keys: Keys, message: str, hint: str = "", *, warning: bool = False) -> None:
        problem = Problem(self.tree.location(keys).value, message, hint=hint)
        (self.found.warnings if warning else self.found.errors).append(problem)


def _query_error(query: str, *, is_old: bool) -> str:
    import promql_parser  # only for platforms with rules of their own

    if len(query) > _LONGEST_QUERY:
        return ""
    try:
        promql_parser.parse(query.replace("holt_winters", "double_exponential_smoothing") if is_old else query)
    except ValueError as error:
        # Its regular expressions are not quite those of Go.
        return "" if str(error).startswith("illegal regex") else str(error)
    return ""
