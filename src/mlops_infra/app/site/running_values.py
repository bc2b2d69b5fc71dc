"""The values that a platform runs with: in the masters' record, in a note on this workstation, and in bundles."""

from __future__ import annotations

import hashlib
import json
from contextlib import suppress
from dataclasses import dataclass

from mlops_infra.app.site.secrets import keep
from mlops_infra.migrations.unrecorded_values import values_of_site
from mlops_infra.model.omitted import KUBERNETES, Values
from mlops_infra.model.site import Site

__all__ = [
    "is_noted_for_file",
    "known_values",
    "note_values",
    "noted_values",
    "starting_values",
    "values_in",
    "values_text",
]


@dataclass(frozen=True, slots=True)
class _Note:
    """What this workstation saw last. `digest` is that of its cluster.yaml at that time."""

    values: Values
    digest: str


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
    """Returns the noted values, or else what the site's other files suggest. Without both it returns None."""
    if site.values.exists():
        return noted_values(site)
    return values_of_site(site)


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
