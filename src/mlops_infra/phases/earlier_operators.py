"""Takes a team's namespace away from the operators who had it before it became the team's."""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import dataclass
from shlex import join
from typing import Any

from mlops_infra.core import ApiList, Change, Facts, Kind, Probe, Shell
from mlops_infra.resources import kubectl_prelude

__all__ = ["IN_NAMESPACES", "LABEL", "EarlierOperators"]

LABEL = "mlops-infra-access"
"""The label of our bindings, with the id of the grant, and their annotation with its details."""
IN_NAMESPACES = ApiList("rolebindings", LABEL)


@dataclass(frozen=True, slots=True)
class EarlierOperators:
    """No grant without a team has a role in the namespaces of these teams. It keeps its other rights."""

    teams: tuple[str, ...]
    id = "api:earlier operators"
    title = "operators from before a team"

    def probes(self) -> frozenset[Probe[Any]]:
        return frozenset({IN_NAMESPACES})

    def diff(self, facts: Facts) -> Change | None:
        losses, commands = [], []
        for binding in facts.value(IN_NAMESPACES) or ():
            metadata, grant = binding["metadata"], _grant_in(binding)
            namespace = metadata["namespace"]
            if namespace in self.teams and "for" in grant and not grant.get("team"):
                losses.append(f"{grant['for']} ({metadata['labels'][LABEL]}) loses the namespace {namespace}")
                words = ("kubectl", "-n", namespace, "delete", "rolebinding", metadata["name"], "--ignore-not-found")
                commands.append(f"{join(words)} || exit\n")
        if not losses:
            return None
        action = Shell("delete their bindings", kubectl_prelude() + "".join(commands), 120)
        return Change(self.id, self.title, Kind.REMOVE, "; ".join(losses), (action,), disruptive=True)


def _grant_in(binding: Mapping[str, Any]) -> Mapping[str, Any]:
    """Returns the details of a binding's grant; nothing for one that has only our label."""
    try:
        return dict(json.loads(binding["metadata"]["annotations"][LABEL]))
    except KeyError, ValueError, TypeError:
        return {}
