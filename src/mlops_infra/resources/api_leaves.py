"""Compares a manifest with the object in the API, leaf by leaf.

Only leaves of the manifest count: the API server and other field managers add their own.

A dry-run apply would cost another exchange, call admission webhooks that may be the broken part, and hide a manual edit
that the server treats as equal.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from mlops_infra.common.sizes import parse_quantity
from mlops_infra.core import MASK

__all__ = ["differences", "shown_object", "undeclared_entries"]

_KEYS: tuple[tuple[str, ...], ...] = (
    ("containerPort", "protocol"),
    ("port", "protocol"),
    ("name",),
    ("mountPath",),
    ("key", "effect"),
    ("type",),
    ("topologyKey", "whenUnsatisfiable"),
    ("ip",),
    ("uid",),
)
"""The keys that identify an element of a list, tried in this order: the API's merge keys of the lists used here."""

_SERVER_SET = frozenset({("status",), ("metadata", "creationTimestamp"), ("metadata", "namespace")})
_QUANTITY_PARENTS = frozenset({"limits", "requests", "capacity", "hard", "allocatable", "max", "min", "default"})
_QUANTITY_KEYS = frozenset({"sizeLimit", "storage", "cpu", "memory", "divisor", "ephemeral-storage", "weight"})
_SHOWN = 120

Path = tuple[str, ...]


def differences(wanted: Mapping[str, Any], found: Mapping[str, Any]) -> list[str]:
    """Lines `path: old → new` for the leaves of `wanted` that differ in `found`."""
    secret = wanted.get("kind") == "Secret"
    wanted, found = _plain_secret(wanted), _plain_secret(found)
    lines = []
    for path, new, old in _walk(wanted, found, ()):
        masked = secret and path[:1] in {("data",), ("stringData",)}
        said = [MASK if masked and value is not None else _shown(value) for value in (old, new)]
        lines.append(f"{'.'.join(path)}: {said[0]} → {said[1]}")
    for key in undeclared_entries(wanted, found):
        lines.append(f"data.{key}: {MASK if secret else _shown(found['data'][key])} → (none)")
    return lines


def undeclared_entries(wanted: Mapping[str, Any], found: Mapping[str, Any]) -> tuple[str, ...]:
    """Keys in `data` of a ConfigMap or Secret that `wanted` does not declare.

    `data` is compared whole, because an entry that left a manifest must leave the cluster (an alert rule, for example).
    Where `wanted` declares no data at all, another component fills it.
    """
    declared = _plain_secret(wanted).get("data")
    if wanted.get("kind") not in {"ConfigMap", "Secret"} or not declared:
        return ()
    data = found.get("data")
    return tuple(key for key in data if key not in declared) if isinstance(data, Mapping) else ()


def shown_object(manifest: Mapping[str, Any]) -> list[str]:
    """The leaves of an object that will be created, one on each line."""
    return [line.replace("(none) → ", "") for line in differences(manifest, {})]


def _plain_secret(manifest: Mapping[str, Any]) -> Mapping[str, Any]:
    """A Secret's stringData as the server keeps it, in data."""
    if manifest.get("kind") != "Secret" or not manifest.get("stringData"):
        return manifest
    import base64  # needed for stringData only

    coded = {k: base64.b64encode(str(v).encode()).decode() for k, v in manifest["stringData"].items()}
    rest = {k: v for k, v in manifest.items() if k != "stringData"}
    return {**rest, "data": {**(manifest.get("data") or {}), **coded}}


def _walk(new: Any, old: Any, path: Path) -> Iterator[tuple[Path, Any, Any]]:
    """The leaves of `new` that differ in `old`, as (path, new, old)."""
    if path in _SERVER_SET or _is_nothing(new):
        return
    if isinstance(new, dict):
        if path[-1:] == ("openAPIV3Schema",) and new == old:  # thousands of leaves
            return
        if old is not None and not isinstance(old, dict):
            yield path, new, old
            return
        for key, value in new.items():
            yield from _walk(value, (old or {}).get(key), (*path, str(key)))
    elif isinstance(new, list | tuple):
        yield from _walk_list(new, old if isinstance(old, list | tuple) else [], path)
    elif not _same(new, old, path):
        yield path, new, old


def _walk_list(new: Sequence[Any], old: Sequence[Any], path: Path) -> Iterator[tuple[Path, Any, Any]]:
    if not any(isinstance(item, dict) for item in new):
        # A list of scalars is one leaf, because its order and length matter (args, command, verbs).
        if len(new) != len(old) or any(not _same(n, o, path) for n, o in zip(new, old, strict=True)):
            yield path, list(new), list(old)
        return
    keys = _key_for(new)
    for position, item in enumerate(new):
        name = _identity(item, keys) if keys else str(position)
        if keys:
            match = next((o for o in old if isinstance(o, dict) and _matches(item, o, keys)), None)
        else:
            match = old[position] if position < len(old) else None
        yield from _walk(item, match, (*path, f"[{name}]"))
        if match is None and isinstance(item, dict) and not any(True for _ in _walk(item, {}, ())):
            yield (*path, f"[{name}]"), item, None
    # Other managers may add elements to a list with keys, but not to one without.
    if not keys and len(old) > len(new):
        yield path, f"{len(new)} items", f"{len(old)} items"


def _key_for(items: Sequence[Any]) -> tuple[str, ...]:
    """The first key that all items have with different values."""
    for keys in _KEYS:
        if not all(isinstance(i, dict) and keys[0] in i for i in items):
            continue
        names = [_identity(i, keys) for i in items]
        if len(set(names)) == len(names):
            return keys
    return ()


_KEY_DEFAULTS = {"protocol": "TCP"}


def _identity(item: Mapping[str, Any], keys: tuple[str, ...]) -> str:
    return "/".join(str(item.get(k, _KEY_DEFAULTS.get(k, ""))) for k in keys)


def _matches(new: Any, old: Any, keys: tuple[str, ...]) -> bool:
    return isinstance(new, dict) and isinstance(old, dict) and _identity(new, keys) == _identity(old, keys)


def _same(new: Any, old: Any, path: Path) -> bool:
    if new == old and isinstance(new, bool) is isinstance(old, bool):
        return True
    if isinstance(new, bool) or isinstance(old, bool):
        return old is None and new is False  # omitempty: the server leaves a false out
    if old is None:
        # The server leaves out empty strings and, mostly, zeros.
        return (new in ("", 0) and not isinstance(new, str)) or new == ""
    if str(new) == str(old):
        return True
    if _is_quantity(path):
        left = parse_quantity(str(new).strip())
        right = parse_quantity(str(old).strip())
        return left is not None and left == right
    return False


def _is_quantity(path: Path) -> bool:
    return (len(path) > 1 and path[-2] in _QUANTITY_PARENTS) or (bool(path) and path[-1] in _QUANTITY_KEYS)


def _is_nothing(value: Any) -> bool:
    """Whether this is null, {} or []: the API server drops them."""
    return value is None or (isinstance(value, dict | list | tuple) and not value)


def _shown(value: Any) -> str:
    if value is None:
        return "(none)"
    text = str(value)
    return text if len(text) <= _SHOWN else f"{text[:_SHOWN]}… ({len(text)} characters)"
