"""The keys that cluster.yaml omits, and the values that a running platform has for them."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any

from pydantic_core import to_jsonable_python

from mlops_infra.model.cluster import Cluster
from mlops_infra.model.defaults import ARRIVING, KEPT
from mlops_infra.model.releases.data import releases, versions_with
from mlops_infra.model.sections.base import Section
from mlops_infra.model.sections.versions import Versions

__all__ = [
    "KUBERNETES",
    "Values",
    "adopted_values",
    "earlier_defaults",
    "filled",
    "implied_values",
    "is_omitted",
    "kept_values",
    "mark_omitted",
    "value_of",
    "with_kubernetes",
]

Values = Mapping[str, Any]
"""Values as in cluster.yaml, by keys such as `ingress.controller`."""
KUBERNETES = "versions.kubernetes"


def is_omitted(document: Any, key: str) -> bool:
    """Whether the file lacks this key. `document` is the file without defaults."""
    for name in key.split("."):
        if not isinstance(document, dict):
            return False
        if name not in document:
            return True
        document = document[name]
    return False


def value_of(cluster: Cluster, key: str) -> Any:
    """Returns the value of a key as cluster.yaml would have it."""
    value: Any = cluster
    for name in key.split("."):
        value = getattr(value, name) if isinstance(value, Section) else value.get(name)
    return to_jsonable_python(value)


def kept_values(document: Mapping[str, Any], running: Values) -> dict[str, Any]:
    """Returns those of a platform's values that stay as they run, because this file omits their keys."""
    versions = document.get("versions")
    if isinstance(versions, dict) and isinstance(versions.get("kubernetes"), str):
        running = with_kubernetes(running, versions["kubernetes"])
    keys = (*(f"versions.{name}" for name in Versions.model_fields), *(kept.key for kept in KEPT))
    return {key: running[key] for key in keys if key in running and is_omitted(document, key)}


def with_kubernetes(values: Values, kubernetes: str) -> Values:
    """Returns the values with another version of Kubernetes, and with the versions that follow it."""
    before = versions_with(str(values.get(KUBERNETES)))
    changed = {KUBERNETES: kubernetes}
    for name, version in versions_with(kubernetes).items():
        if name in before and values.get(f"versions.{name}") == before[name]:
            changed[f"versions.{name}"] = version
    return {**values, **changed}


def earlier_defaults(document: Mapping[str, Any]) -> dict[str, Any]:
    """Returns what a record without values means for the keys that this file omits, if that needs no cluster."""
    values = {f"versions.{name}": version for name, version in releases().earlier_defaults.items()}
    values |= {kept.key: kept.earlier for kept in KEPT if not callable(kept.earlier)}
    declined = {one.key: one.declined_by for one in ARRIVING if is_omitted(document, one.key)}
    return kept_values(document, values) | declined


def implied_values(document: Mapping[str, Any]) -> Values:
    """Returns the defaults that follow from other keys of the file: only ingress-nginx uses `ingress.image`."""
    ingress = document.get("ingress")
    if isinstance(ingress, dict) and ingress.get("image"):
        return {"ingress.controller": "nginx"}
    return {}


def adopted_values() -> dict[str, Any]:
    """Returns the values of a cluster that somebody else built. Only the parts that `up` adds to it are new."""
    values = {kept.key: kept.earlier for kept in KEPT if kept.is_of_every_cluster}
    values |= {one.key: one.declined_by for one in ARRIVING}
    return {KUBERNETES: releases().earlier_defaults["kubernetes"], **values}


def filled(document: Mapping[str, Any], values: Values) -> dict[str, Any]:
    """Returns a copy of the file with these values, whose keys it must omit."""
    result = dict(document)
    for key, value in values.items():
        *sections, name = key.split(".")
        parent = result
        for section in sections:
            parent[section] = dict(parent.get(section, {}))
            parent = parent[section]
        parent[name] = value
    return result


def mark_omitted(cluster: Cluster, keys: Iterable[str]) -> None:
    """Takes filled keys out of `model_fields_set`: some checks and deletions are only for what the user wrote."""
    for key in keys:
        *sections, name = key.split(".")
        parent: Any = cluster
        for section in sections:
            parent = getattr(parent, section, None)
        if isinstance(parent, Section):
            parent.model_fields_set.discard(name)
