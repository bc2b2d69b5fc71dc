"""Compares settings of cluster.yaml with a configuration that kubeadm wrote, and puts them into it.

Settings that only the configuration has count as right: they are kubeadm's defaults, or were set by somebody else. A
record tells which of them cluster.yaml declared earlier (`before`).
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from functools import cache
from typing import Any

from mlops_infra.common.durations import parse_exact_duration
from mlops_infra.phases.host.toml import deep_merged
from mlops_infra.resources.text import transition

__all__ = ["described", "differences", "document_in", "revised", "text_of", "without"]


@cache
def document_in(text: str) -> Mapping[str, Any]:
    """The first document of a YAML text; empty if there is none, or it is damaged. As in Kubernetes, a key may be
    repeated. All nodes have nearly the same, so it is kept."""
    from ruamel.yaml import YAML  # takes 40 ms, and most commands do not need it
    from ruamel.yaml.error import YAMLError

    reader = YAML(typ="safe")
    reader.allow_duplicate_keys = True
    try:
        first = next((document for document in reader.load_all(text) if document), None)
    except YAMLError, ValueError, TypeError, RecursionError:
        return {}
    return first if isinstance(first, Mapping) else {}


def differences(ours: Mapping[str, Any], theirs: Mapping[str, Any], prefix: str = "") -> Iterator[tuple[str, Any, Any]]:
    """Path, the configuration's value and our value of each difference."""
    for key, wanted in ours.items():
        path, has = f"{prefix}{key}", theirs.get(key)
        if key in ("apiVersion", "kind"):
            continue
        if isinstance(wanted, Mapping):
            yield from differences(wanted, has if isinstance(has, Mapping) else {}, f"{path}.")
        elif isinstance(wanted, list):
            yield from _list_differences(wanted, has if isinstance(has, list) else [], path)
        elif _normal(wanted) != _normal(has):
            yield path, has, wanted


def revised(
    ours: Mapping[str, Any], theirs: Mapping[str, Any], before: Mapping[str, Any], defaults: Mapping[str, Any]
) -> tuple[dict[str, Any], tuple[tuple[str, Any, Any], ...]]:
    """`theirs` with our settings, and what that changes, as `differences` does.

    What `before` has and `ours` no longer does gets its default, or goes; unless somebody has changed it since.
    """
    ours = deep_merged(_returning(defaults, before, theirs), ours)
    kept = without(theirs, before, ours)
    gone = ((path, value, rest) for path, rest, value in differences(theirs, kept))
    return _merged(ours, kept), (*differences(ours, kept), *gone)


def without(theirs: Mapping[str, Any], before: Mapping[str, Any], ours: Mapping[str, Any]) -> dict[str, Any]:
    """`theirs` less what is as in `before` and not in `ours`."""
    kept: dict[str, Any] = {}
    for key, value in theirs.items():
        old, new, rest = before.get(key), ours.get(key), value
        if isinstance(value, Mapping) and isinstance(old, Mapping):
            rest = without(value, old, new if isinstance(new, Mapping) else {})
        elif isinstance(value, list) and isinstance(old, list):
            rest = [item for item in value if item not in old or _is_in(item, new if isinstance(new, list) else [])]
        elif key in before and key not in ours and _normal(old) == _normal(value):
            continue
        # An empty mapping has a meaning of its own: `evictionHard: {}` switches the kubelet's thresholds off.
        if rest or rest == value:
            kept[key] = rest
    return kept


def _returning(defaults: Mapping[str, Any], before: Mapping[str, Any], theirs: Mapping[str, Any]) -> dict[str, Any]:
    """The defaults of settings that are as in `before`."""
    found: dict[str, Any] = {}
    for key, default in defaults.items():
        old, has = before.get(key), theirs.get(key)
        if isinstance(default, Mapping) and isinstance(old, Mapping) and isinstance(has, Mapping):
            found[key] = _returning(default, old, has)
        elif key in before and old == has:
            found[key] = default
    return found


def _is_in(item: Any, items: list[Any]) -> bool:
    """Arguments and volumes by name."""
    if isinstance(item, Mapping):
        return any(item.get("name") == other.get("name") for other in items if isinstance(other, Mapping))
    return item in items


def _merged(ours: Mapping[str, Any], theirs: Mapping[str, Any]) -> dict[str, Any]:
    """`theirs` with our settings, so that `differences` finds none."""
    new = dict(theirs)
    for key, wanted in ours.items():
        has = theirs.get(key)
        if key in ("apiVersion", "kind"):
            continue
        if isinstance(wanted, Mapping):
            new[key] = _merged(wanted, has if isinstance(has, Mapping) else {})
        elif isinstance(wanted, list):
            kept = has if isinstance(has, list) else []
            if _are_arguments(wanted):
                names = {item["name"] for item in wanted}
                kept = [item for item in kept if item["name"] not in names]
            new[key] = [*kept, *(item for item in wanted if item not in kept)]
        elif _normal(wanted) != _normal(has):
            new[key] = wanted
    return new


def described(difference: tuple[str, Any, Any]) -> str:
    """`maxPods: 110 → 50`"""
    path, old, new = difference
    return transition(path, text_of(old), text_of(new))


def _list_differences(ours: list[Any], theirs: list[Any], path: str) -> Iterator[tuple[str, Any, Any]]:
    """Compares arguments by name. Of other lists only missing items count."""
    if _are_arguments(ours):
        has = {item["name"]: item.get("value") for item in theirs if isinstance(item, Mapping)}
        yield from (
            (f"{path}.{i['name']}", has.get(i["name"]), i["value"]) for i in ours if has.get(i["name"]) != i["value"]
        )
        return
    missing = [item for item in ours if item not in theirs]
    if missing:
        yield path, theirs, [*theirs, *missing]


def _are_arguments(items: list[Any]) -> bool:
    return all(isinstance(item, Mapping) and "value" in item for item in items)


def _normal(value: Any) -> Any:
    """Durations as seconds, so that `1m0s` equals `60s`."""
    if isinstance(value, str) and (seconds := parse_exact_duration(value)) is not None:
        return float(seconds)
    return value


def text_of(value: object) -> str:
    """For people: `(none)` for nothing, the paths of volumes."""
    if value in (None, []):
        return "(none)"
    if isinstance(value, list):
        return ", ".join(str(item["hostPath"] if isinstance(item, Mapping) else item) for item in value)
    return str(value)
