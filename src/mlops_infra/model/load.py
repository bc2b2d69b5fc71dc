"""Loads cluster.yaml into the model, and reports all errors at once."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field, replace
from datetime import date
from functools import partial
from pathlib import Path
from typing import Any

from pydantic import ValidationError

from mlops_infra.model.checks.cluster import check
from mlops_infra.model.checks.finding import ConfigFinding
from mlops_infra.model.checks.limits import check_limits
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.loading.explain import explain
from mlops_infra.model.loading.masking import without_secrets
from mlops_infra.model.loading.problem import ConfigProblems, Mark, Problem
from mlops_infra.model.loading.suggest import section_at, suggest_key
from mlops_infra.model.loading.tree import Keys, Location, Tree, parse_tree, read_tree, spell
from mlops_infra.model.omitted import (
    Values,
    adopted_values,
    earlier_defaults,
    filled,
    implied_values,
    kept_values,
    mark_omitted,
)
from mlops_infra.model.sections.values import Reading

__all__ = ["ConfigCheck", "Loaded", "load_cluster", "load_text", "read_as_released"]

ConfigCheck = Callable[[Cluster], Iterable[ConfigFinding]]

ROUNDS = 6
"""How often invalid values are removed to find further errors; each round reaches one level deeper."""
_SHOWN = 100
"""Errors of values. Finding a suggestion for each of thousands would take minutes."""


@dataclass(frozen=True, slots=True)
class Loaded:
    """A valid cluster and its source.

    `document`: the file with the overlay merged in, as plain values without defaults. `warnings` do not prevent any
    command. `harmful`: errors that a running platform may have; they only stop the file from being applied.
    """

    cluster: Cluster
    document: dict[str, Any]
    path: Path
    warnings: tuple[Problem, ...] = ()
    overlay: Path | None = None
    tree: Tree | None = field(default=None, repr=False, compare=False)
    harmful: tuple[Problem, ...] = ()
    running: Values = field(default_factory=dict, repr=False)
    """The values of the running platform with which it was read. They are empty for a new one."""

    def mark(self, *keys: str | int) -> Mark:
        """The position of a value in its file, e.g. `mark("hosts", "masters", 0)`, for later messages."""
        return self.tree.location(keys).value if self.tree else Mark(self.path)

    def placed(self, findings: Iterable[ConfigFinding]) -> list[Problem]:
        """Further findings, with their positions."""
        tree = self.tree or Tree(self.path)
        return _presented((_placed(finding, tree) for finding in findings), tree)


def load_cluster(
    path: Path,
    overlay: Path | None = None,
    *,
    today: date | None = None,
    extra_check: ConfigCheck | None = None,
    strict: bool = True,
    running: Values | None = None,
) -> Loaded:
    """Reads the file, merges the overlay into it, and validates the result.

    The overlay merges mappings recursively, replaces lists, and cannot change hosts. `today` is compared with the end
    of life of versions. `extra_check` is an additional check by a higher layer. Raises ConfigProblems with all errors;
    unless `strict`, not if all of them are `Loaded.harmful`. `running` are the values of a running platform, which it
    keeps where the file omits their keys.
    """
    tree = _document(read_tree(path))
    # The lab's overlay names an image for every platform.
    implied = implied_values(tree.data)
    if overlay is not None:
        tree = merge_trees(tree, _document(read_tree(overlay)))
    loaded = _loaded(tree, today, extra_check, running or {}, implied, strict=strict)
    return replace(loaded, overlay=overlay)


def load_text(
    text: str,
    path: Path,
    *,
    today: date | None = None,
    extra_check: ConfigCheck | None = None,
    strict: bool = True,
    running: Values | None = None,
) -> Loaded:
    """Like `load_cluster`, for text that is not yet written to `path`."""
    tree = _document(parse_tree(text, path))
    return _loaded(tree, today, extra_check, running or {}, implied_values(tree.data), strict=strict)


def read_as_released(tree: Tree) -> tuple[Cluster, dict[str, Any]]:
    """Returns the platform of a file that was recorded without values, and the file itself. It runs no checks.

    Raises ConfigError or ValidationError.
    """
    document = _without_extensions(_document(tree).data, ())
    data = filled(document, earlier_defaults(document))
    return Cluster.model_validate(data, context=_reading(tree, as_released=True)), document


@dataclass(frozen=True, slots=True)
class _Checked:
    """A file with values for the keys that it omits, and its problems."""

    cluster: Cluster | None
    errors: list[Problem]
    harmful: list[Problem]
    warnings: list[Problem]

    @property
    def wrong_keys(self) -> set[str]:
        return {problem.path for problem in (*self.errors, *self.harmful)}


def _loaded(
    tree: Tree,
    today: date | None,
    extra_check: ConfigCheck | None,
    running: Values,
    implied: Values,
    *,
    strict: bool,
) -> Loaded:
    tree.data = _without_extensions(tree.data, ())
    if too_large := [_placed(finding, tree) for finding in check_limits(tree.data)]:
        raise ConfigProblems(_presented([*tree.problems, *too_large], tree), path=tree.path)
    check_with = partial(_checked, tree, today or date.today(), extra_check)
    found = _with_fitting_defaults(tree, check_with, kept_values(tree.data, {**implied, **running}))
    if not running and found.cluster is not None and found.cluster.is_adopted:
        running = adopted_values()
        found = _with_fitting_defaults(tree, check_with, kept_values(tree.data, {**implied, **running}))
    warnings = _presented(found.warnings, tree)
    if found.errors or found.cluster is None or (strict and found.harmful):
        raise ConfigProblems(_presented(found.errors + found.harmful, tree), warnings=warnings, path=tree.path)
    harmful = _presented(found.harmful, tree)
    return Loaded(found.cluster, tree.data, tree.path, tuple(warnings), None, tree, tuple(harmful), running)


def _with_fitting_defaults(tree: Tree, check_with: Callable[[Values], _Checked], kept: Values) -> _Checked:
    """Checks the file. A default that would make a valid file invalid gives way to the earlier one, with a warning."""
    found = check_with(kept)
    if not found.wrong_keys:
        return found
    earlier = {key: value for key, value in earlier_defaults(tree.data).items() if key not in kept}
    best = check_with({**earlier, **kept})
    if not best.wrong_keys < found.wrong_keys:
        return found
    for key in [*earlier]:
        fewer = {other: value for other, value in earlier.items() if other != key}
        tried = check_with({**fewer, **kept})
        if tried.wrong_keys <= best.wrong_keys:
            earlier = fewer
            best = tried
    conflict = next(one for one in (*found.errors, *found.harmful) if one.path not in best.wrong_keys)
    for key, value in earlier.items():
        message = f"`{key}` is {json.dumps(value)}, because its default does not fit this file: {conflict.message}"
        best.warnings.append(replace(conflict, message=message, hint=f"set `{key}`, or change `{conflict.path}`"))
    return best


def _checked(tree: Tree, today: date, extra_check: ConfigCheck | None, values: Values) -> _Checked:
    whole = replace(tree, data=filled(tree.data, values))
    errors = [*tree.problems]
    harmful: list[Problem] = []
    warnings: list[Problem] = []
    cluster, reported = _validate(whole, harmful)
    if reported:
        try:
            cluster = Cluster.model_validate(whole.data, context=_reading(tree, as_released=True))
        except ValidationError:
            errors, harmful = errors + harmful, []
    if cluster is not None:
        mark_omitted(cluster, values)
        findings = [*check(cluster, tree.data, today=today), *(extra_check(cluster) if extra_check else ())]
        unread = {problem.path for problem in tree.problems}
        for finding in findings:
            if not is_within(finding.keys, reported) and (finding.warning or spell(finding.keys) not in unread):
                (warnings if finding.warning else harmful if finding.later else errors).append(_placed(finding, tree))
    return _Checked(cluster, errors, harmful, warnings)


def _presented(problems: Iterable[Problem], tree: Tree) -> list[Problem]:
    """In the order of the file, without secrets."""
    ordered = sorted(problems, key=lambda p: (p.mark.file != tree.path, p.mark.file, p.mark.line, p.mark.column))
    return without_secrets(ordered[: 2 * _SHOWN], tree) if ordered else []


def _without_extensions(value: Any, keys: Keys) -> Any:
    """Without the keys `x-…` of sections, which hold anchors. Where users choose the keys they are ordinary ones."""
    if isinstance(value, list):
        return [_without_extensions(item, (*keys, index)) for index, item in enumerate(value)]
    if not isinstance(value, dict):
        return value
    kept = (key for key in value if not (key.startswith("x-") and section_at(keys)))
    return {key: _without_extensions(value[key], (*keys, key)) for key in kept}


def _reading(tree: Tree, *, as_released: bool = False) -> Reading:
    network = tree.data.get("network")
    return Reading(as_released, str(network.get("node_cidr") or "") if isinstance(network, dict) else "")


def _document(tree: Tree) -> Tree:
    if tree.data is None:
        tree.data = {}
    if not isinstance(tree.data, dict):
        mark = tree.location(()).value
        message = "must be a mapping of keys such as `name:`, `ssh:` and `hosts:`"
        raise ConfigProblems([Problem(mark, message, mark.text.strip())], path=tree.path)
    return tree


def merge_trees(base: Tree, over: Tree) -> Tree:
    """The base with the values of the overlay; each position refers to the file that the value is from."""
    result = Tree(base.path, base.data, dict(base.locations), base.problems + over.problems)
    if "hosts" in over.data:
        place = over.location(("hosts",))
        message = "an overlay cannot change the hosts: it describes the same platform"
        result.problems.append(Problem(place.key, message, "hosts", "hosts"))
    result.data = _merge(base.data, {k: v for k, v in over.data.items() if k != "hosts"}, (), result, over)
    return result


def _merge(base: dict[str, Any], over: dict[str, Any], keys: Keys, result: Tree, source: Tree) -> dict[str, Any]:
    merged = dict(base)
    for name, value in over.items():
        here = (*keys, name)
        if isinstance(value, dict) and isinstance(base.get(name), dict):
            result.locations[here] = source.location(here)
            merged[name] = _merge(base[name], value, here, result, source)
            continue
        for stale in [k for k in result.locations if k[: len(here)] == here]:
            del result.locations[stale]
        result.locations.update({k: p for k, p in source.locations.items() if k[: len(here)] == here})
        merged[name] = value
    return merged


def _placed(finding: ConfigFinding, tree: Tree) -> Problem:
    if finding.mark is not None:
        return Problem(finding.mark, finding.message, "", spell(finding.keys), finding.hint)
    place: Location = tree.location(finding.keys)
    there = finding.keys in tree.locations
    mark = place.value if there and not finding.at_key else place.key
    offending = place.raw if there else ""
    if not there and place == tree.location(()):
        # The value is a default, so there is no line to show.
        mark = Mark(tree.path)
    if finding.secret:
        mark, offending = replace(mark, text=""), ""
    return Problem(mark, finding.message, offending, spell(finding.keys), finding.hint)


def _validate(tree: Tree, problems: list[Problem]) -> tuple[Cluster | None, set[Keys]]:
    """Validates the document. Invalid values are replaced by placeholders, so that the rest is checked as well.

    Returns the cluster (None if that is not possible) and the keys of the errors. Appends the errors to `problems`.
    """
    data: Any = tree.data
    reported: set[Keys] = set()
    for _ in range(ROUNDS):
        try:
            return Cluster.model_validate(data, context=_reading(tree)), reported
        except ValidationError as error:
            errors = error.errors(include_url=False)[:_SHOWN]
        wrong = _without_false_empties({tuple(k for k in item["loc"] if k != "[key]"): item for item in errors})
        for keys, item in wrong.items():
            # A value that is missing because it was invalid and removed is already reported.
            if not (
                is_within(keys, reported) or _is_misspelled(keys, item, wrong) or _is_emptied(keys, item, reported)
            ):
                problems.append(explain(item, keys, tree))
        reported.update(wrong)
        if len(errors) == _SHOWN:
            break
        # From the end, so that removing a list item does not shift the remaining ones.
        for keys in sorted(wrong, key=lambda k: [(isinstance(x, str), x) for x in k], reverse=True):
            data = _repaired(data, keys, missing=wrong[keys]["type"] == "missing")
            if data is None:
                return None, reported
    return None, reported


def _without_false_empties(wrong: dict[Keys, Any]) -> dict[Keys, Any]:
    """Removes errors about empty lists that are only empty because pydantic does not count invalid items."""
    return {
        keys: item
        for keys, item in wrong.items()
        if item["type"] != "too_short" or not any(k != keys and k[: len(keys)] == keys for k in wrong)
    }


def _is_misspelled(keys: Keys, item: Any, wrong: dict[Keys, Any]) -> bool:
    """Whether a key is missing because it is misspelled; the unknown key is reported instead."""
    meant = f"did you mean `{keys[-1] if keys else ''}`?"
    return item["type"] == "missing" and any(
        other["type"] == "extra_forbidden" and k[:-1] == keys[:-1] and suggest_key(k) == meant
        for k, other in wrong.items()
    )


def _is_emptied(keys: Keys, item: Any, reported: set[Keys]) -> bool:
    """Whether a section may only lack what was invalid in it and is removed."""
    return item["type"] == "value_error" and any(keys == below[:-1] for below in reported)


def is_within(keys: Keys, locations: set[Keys]) -> bool:
    """Whether `keys` is one of `locations` or below one of them."""
    return any(keys[:length] in locations for length in range(len(keys) + 1))


def _repaired(data: Any, keys: Keys, *, missing: bool) -> Any:
    """A copy with a placeholder at `keys`, or without the value; None if the rest cannot be validated."""
    placeholder = _placeholder(keys)
    if placeholder is not None:
        return _replaced(data, keys, placeholder)
    if not missing:
        return _replaced(data, keys, None)
    # A required key is missing: remove the list item that needs it. Outside of lists that is not possible.
    index = max((i for i, key in enumerate(keys) if isinstance(key, int)), default=None)
    return None if index is None else _replaced(data, keys[: index + 1], None)


def _placeholder(keys: Keys) -> Any:
    """A value for a required key; unique, so that no check finds duplicates."""
    match keys:
        case ("name",):
            return "unnamed"
        case ("ssh",):
            return {"user": "unnamed"}
        case ("ssh", "user"):
            return "unnamed"
        case ("lb", "external"):
            return "240.0.0.1"
        case ("hosts", str(role), int(index)):
            return {"name": _placeholder((*keys, "name")), "address": _placeholder((*keys, "address"))}
        case ("hosts", str(role), int(index), "name"):
            return f"unnamed-{role}-{index}"
        case ("hosts", str(role), int(index), "address"):
            return f"240.{len(role)}.{index // 256}.{index % 256}"
    return None


def _replaced(data: Any, keys: Keys, value: Any) -> Any:
    """A copy with the value at `keys`; None removes the key."""
    if not keys:
        return value
    key, rest = keys[0], keys[1:]
    if isinstance(data, dict) and isinstance(key, str):
        copy = {**data, key: _replaced(data.get(key), rest, value)}
        return copy if rest or value is not None else {k: v for k, v in copy.items() if k != key}
    if isinstance(data, list) and isinstance(key, int) and key < len(data):
        new = _replaced(data[key], rest, value)
        return [*data[:key], *([new] if rest or value is not None else []), *data[key + 1 :]]
    # The parent has another type: replace it.
    return _replaced({} if isinstance(key, str) else [], keys, value) if isinstance(key, str) else data
