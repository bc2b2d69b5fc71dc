"""Drift of objects that we did not write, by the API's record of who manages which field.

The API changes the spelling of many values, and charts make random ones. But a field that somebody changes or removes
leaves the list of its former manager: https://kubernetes.io/docs/reference/using-api/server-side-apply/
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Any

from mlops_infra.resources.api_leaves import differences

__all__ = ["drift"]

_AUTOSCALER = "kube-controller-manager"
_IGNORED = ("caBundle", "stringData")
"""Controllers fill the first; the API turns the second into `data`."""
_IDENTIFYING = ("name", "port", "containerPort", "protocol", "mountPath", "type")


def drift(applied: Mapping[str, Any], found: Mapping[str, Any], manager: str) -> list[str]:
    """Lines `path: now → applied` for the fields that `manager` has applied and somebody else has changed."""
    rest: Any = applied
    for entry in found["metadata"].get("managedFields") or ():
        if entry.get("manager") in (manager, _AUTOSCALER):
            rest = _unmanaged(rest, entry.get("fieldsV1") or {})
    # Entries that others add to a ConfigMap or Secret are theirs.
    return [line for line in differences(rest, found) if not line.endswith("→ (none)")]


def _unmanaged(value: Any, fields: Mapping[str, Any]) -> Any:
    """The part of `value` that is not among the `fields`. An entry without fields below it stands for all of it."""
    if isinstance(value, Mapping):
        below = ((key, inner, fields.get(f"f:{key}")) for key, inner in value.items() if key not in _IGNORED)
        kept = {key: inner if own is None else _unmanaged(inner, own) for key, inner, own in below if own != {}}
        return {key: inner for key, inner in kept.items() if inner not in ({}, [])}
    if not isinstance(value, list) or not all(isinstance(item, Mapping) for item in value):
        return []
    keyed = [(json.loads(key[2:]), own) for key, own in fields.items() if key.startswith("k:")]
    items = []
    for item in value:
        own: Any = next((own for key, own in keyed if all(item.get(k, v) == v for k, v in key.items())), {})
        if rest := _unmanaged(item, own):
            items.append({**{key: item[key] for key in _IDENTIFYING if key in item}, **rest})
    return items
