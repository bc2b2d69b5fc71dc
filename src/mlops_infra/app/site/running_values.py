"""The values that a platform runs with: in the masters' record, in a note on this workstation, and in bundles.

Releases before 0.6 stored only cluster.yaml. `earlier_values` is the one place that derives their values from it.
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Collection, Mapping
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from pydantic import ValidationError

from mlops_infra.app.site.secrets import keep
from mlops_infra.errors import ConfigError
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.defaults import ARRIVING, KEPT
from mlops_infra.model.load import read_as_released
from mlops_infra.model.loading.tree import parse_tree
from mlops_infra.model.omitted import KUBERNETES, Values, earlier_defaults, is_omitted, value_of
from mlops_infra.model.site import Site
from mlops_infra.phases.adopted import managed_components

__all__ = [
    "earlier_values",
    "is_noted_for_file",
    "known_values",
    "note_values",
    "noted_values",
    "starting_values",
    "values_in",
    "values_text",
    "values_to_record",
]


@dataclass(frozen=True, slots=True)
class _Note:
    """What this workstation saw last. `digest` is that of its cluster.yaml at that time."""

    values: Values
    digest: str


def values_to_record(cluster: Cluster, before: Values, sections: Collection[str] | None = None) -> dict[str, Any]:
    """Returns the values of a platform after a run. A part that is switched off keeps its values, as it does its data.

    `sections` are those of cluster.yaml that a partial run applies. The keys of the others stay as they were.
    """
    keys = [f"versions.{name}" for name in managed_components(cluster)]
    keys += [kept.key for kept in KEPT if kept.applies(cluster)]
    keys += [one.key for one in ARRIVING]
    values = dict(before)
    for key in keys:
        if sections is None or key not in before or key.partition(".")[0] in sections:
            values[key] = value_of(cluster, key)
    return values


def earlier_values(*configs: str) -> dict[str, Any]:
    """Returns the values of a platform that a release before 0.6 has built from the first readable of these files."""
    for text in filter(None, configs):
        with suppress(ConfigError, ValidationError):
            cluster, document = read_as_released(parse_tree(text, Path("cluster.yaml")))
            return _earlier_values(cluster, document)
    return earlier_defaults({})


def _earlier_values(cluster: Cluster, document: Mapping[str, Any]) -> dict[str, Any]:
    values = values_to_record(cluster, {})
    for kept in KEPT:
        if callable(kept.earlier) and kept.key in values and is_omitted(document, kept.key):
            values[kept.key] = kept.earlier(cluster)
    for one in ARRIVING:
        if values[one.key] is None or is_omitted(document, one.key):
            values[one.key] = True if one.was_on(cluster) else one.declined_by
    return values


def values_text(values: Values) -> str:
    return json.dumps(dict(values), indent=1, sort_keys=True) + "\n"


def values_in(text: str) -> Values | None:
    """Reads the masters' file. Returns None if it is damaged."""
    with suppress(ValueError, RecursionError):
        values = json.loads(text)
        if isinstance(values, dict) and isinstance(values.get(KUBERNETES), str):
            return values
    return None


def note_values(site: Site, values: Values) -> None:
    """Notes the values for the commands that connect to no host. Empty ones stand for hosts without a platform."""
    keep(site, site.values, values_text({"values": dict(values), "digest": _digest(site)}))


def is_noted_for_file(site: Site) -> bool:
    """Whether the note is of a platform, and cluster.yaml has not changed since. Then nobody has deleted a key."""
    note = _note(site)
    return note is not None and bool(note.values) and note.digest == _digest(site)


def noted_values(site: Site) -> Values | None:
    """Returns the values that this workstation has seen, or None if it has no note."""
    note = _note(site)
    return note.values if note else None


def known_values(site: Site) -> Values | None:
    """Returns the noted values, or else what the state of an earlier release suggests. Without both it returns None.

    That suggestion is only for reading the file before the masters are asked.
    """
    if note := _note(site):
        return note.values
    # A damaged note is no sign of an earlier release, and its `reset` removed the kubeconfig.
    if site.values.exists() or not site.kubeconfig.exists():
        return None
    applied: list[str] = []
    with suppress(OSError, ValueError, TypeError):
        applied = [text for text in json.loads(site.applied.read_text("utf-8")) if isinstance(text, str)]
    with suppress(OSError, ValueError):
        return earlier_values(*reversed(applied), site.config.read_text("utf-8-sig"))
    return None


def starting_values(site: Site) -> Values:
    """Returns the values for hosts without a platform. A lab starts as the twin of its site."""
    if site.lab:
        return known_values(Site(site.config)) or {}
    return {}


def _note(site: Site) -> _Note | None:
    with suppress(OSError, ValueError, TypeError, KeyError, RecursionError):
        stored = json.loads(site.values.read_text("utf-8"))
        return _Note(dict(stored["values"]), stored["digest"])
    return None


def _digest(site: Site) -> str:
    return hashlib.sha256(site.config.read_bytes()).hexdigest()
