"""What cluster.yaml declared when `up` last changed a node: by this, settings that left the file leave the node too.

Without it they could not be told from those that kubeadm or a person has set.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Any, Protocol

from mlops_infra.core import Facts, ReadText
from mlops_infra.resources import File

__all__ = ["DECLARED", "Declares", "declared_before", "declared_file", "settings_in"]

DECLARED = ReadText("/var/lib/mlops-infra/settings.json")


class Declares(Protocol):
    """A resource whose settings are merged with those of others."""

    @property
    def id(self) -> str: ...

    @property
    def declared(self) -> Mapping[str, Any]: ...


def declared_file(*resources: Declares) -> File:
    """The record of these resources. It must follow them: until all are as declared, the old one counts."""
    content = json.dumps({resource.id: resource.declared for resource in resources}, sort_keys=True)
    return File(DECLARED.path, f"{content}\n", mode=0o600, sensitive=True)


def declared_before(facts: Facts, resource: str) -> Mapping[str, Any]:
    """The settings of the resource with this id, as `up` last wrote them; empty where that is not known."""
    return settings_in(facts.value(DECLARED), resource)


def settings_in(record: str | None, name: str) -> Mapping[str, Any]:
    """One part of a record; empty where it is absent or malformed."""
    try:
        found = json.loads(record or "{}")[name]
    except ValueError, KeyError, TypeError, RecursionError:
        return {}
    return found if isinstance(found, Mapping) else {}
