"""Checks of the fields of KubeletConfiguration and KubeProxyConfiguration, which kubeadm reads strictly."""

from __future__ import annotations

import re
import tomllib
from collections.abc import Iterator, Mapping
from functools import cache
from importlib.resources import files
from typing import Any

from mlops_infra.model.checks.finding import ConfigFinding
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.loading.suggest import did_you_mean
from mlops_infra.model.loading.tree import Keys, spell
from mlops_infra.model.releases.data import minor_of, parse_version

__all__ = ["check_fields"]

_TYPES: Mapping[str, tuple[tuple[type, ...], str]] = {
    "text": ((str,), "text"),
    "duration": ((str,), "a time such as 30s or 1h30m"),
    "number": ((int,), "a whole number"),
    "decimal": ((int, float), "a number"),
    "boolean": ((bool,), "`true` or `false`"),
    "list": ((list,), "a list"),
    "mapping": ((dict,), "a mapping"),
}
"""The Python types of each type, and its name in messages."""
_DURATION = re.compile(r"0|-?((\d+\.?\d*|\.\d+)(ns|us|µs|ms|s|m|h))+")
"""What Go's time.ParseDuration reads."""


def check_fields(cluster: Cluster) -> Iterator[ConfigFinding]:
    """Unknown fields, and values of another type."""
    version = cluster.versions.kubernetes
    yield from _check(cluster.kubelet.config, _fields()["kubelet"], ("kubelet", "config"), version)
    yield from _check(cluster.kubeadm.kube_proxy, _fields()["kube_proxy"], ("kubeadm", "kube_proxy"), version)


@cache
def _fields() -> Mapping[str, Any]:
    return tomllib.loads((files("mlops_infra.model.checks") / "component_fields.toml").read_text("utf-8"))


def _check(given: Mapping[str, Any], known: Mapping[str, Any], keys: Keys, version: str) -> Iterator[ConfigFinding]:
    for name, value in given.items():
        here = (*keys, name)
        if name in ("apiVersion", "kind") or (value is None and name in known):
            continue
        if name not in known:
            hint = did_you_mean(name, known)
            yield ConfigFinding(here, f"`{spell(keys)}` has no field `{name}`", hint, at_key=True)
        elif isinstance(known[name], list):
            if value not in ("", *known[name]):
                message = f"`{spell(here)}` cannot be `{value}`"
                yield ConfigFinding(here, message, f"allowed: {' or '.join(f'`{v}`' for v in known[name])}")
        elif isinstance(known[name], str):
            kind, _, since = known[name].partition(" ")
            if since and (parse_version(version) or ()) < (parse_version(f"{since}.0") or ()):
                message = f"Kubernetes {minor_of(version)} has no field `{name}`"
                yield ConfigFinding(here, message, f"it exists since {since}", at_key=True)
            else:
                yield from _typed(value, kind, here)
        elif isinstance(value, Mapping):
            yield from _check(value, known[name], here, version)
        else:
            yield ConfigFinding(here, f"`{spell(here)}` must be a mapping")


def _typed(value: Any, kind: str, keys: Keys) -> Iterator[ConfigFinding]:
    """Values of another type; `kind` is one of `_TYPES`, or `list-of-text` and the like."""
    outer, _, inner = kind.partition("-of-")
    types, name = _TYPES[outer]
    is_of_type = isinstance(value, types) and (outer == "boolean" or not isinstance(value, bool))
    if not is_of_type:
        hint = "put it in quotes" if outer == "text" and isinstance(value, int | float) else ""
        yield ConfigFinding(keys, f"`{spell(keys)}` must be {name}", hint)
    elif outer == "duration" and not _DURATION.fullmatch(value):
        yield ConfigFinding(keys, f"`{spell(keys)}` must be {name}")
    elif inner:
        for key, part in value.items() if isinstance(value, Mapping) else enumerate(value):
            if part is not None:
                yield from _typed(part, inner, (*keys, key))
