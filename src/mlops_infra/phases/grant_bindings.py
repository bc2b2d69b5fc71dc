"""The bindings with which grants without a team read the operators' namespaces."""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from shlex import join
from typing import Any

from mlops_infra.core import ApiList, Change, Facts, Kind, Probe, Shell
from mlops_infra.phases.earlier_operators import IN_NAMESPACES, LABEL
from mlops_infra.resources import kubectl_prelude

__all__ = ["CLUSTER_WIDE", "READER", "ReadersOfNamespaces"]

CLUSTER_WIDE = ApiList("clusterrolebindings", LABEL)
READER = "view"
"""Kubernetes' default role, which reads all but Secrets."""


@dataclass(frozen=True, slots=True)
class ReadersOfNamespaces:
    """Each grant with this cluster-wide `role` can read these namespaces, and no others that it cannot deploy in.

    They share one workspace of MLflow, so `mlops rm` has to see all of them, also those that are newer than a grant.
    """

    role: str
    namespaces: tuple[str, ...]
    id = "api:readers of namespaces"
    title = "grants without a team"

    def probes(self) -> frozenset[Probe[Any]]:
        return frozenset({CLUSTER_WIDE, IN_NAMESPACES})

    def diff(self, facts: Facts) -> Change | None:
        cluster_wide = facts.value(CLUSTER_WIDE)
        in_namespaces = facts.value(IN_NAMESPACES)
        if cluster_wide is None or in_namespaces is None:
            return None
        grants = {
            binding["metadata"]["name"]: binding
            for binding in cluster_wide
            if binding["roleRef"]["name"] == self.role and binding.get("subjects")
        }
        present = {
            (binding["metadata"]["namespace"], binding["metadata"]["name"]): binding["roleRef"]["name"]
            for binding in in_namespaces
        }
        missing = [(space, name) for name in grants for space in self.namespaces if (space, name) not in present]
        surplus = [
            (space, name)
            for (space, name), role in present.items()
            if name in grants and role == READER and space not in self.namespaces
        ]
        if not missing and not surplus:
            return None
        reasons = [f"{_user_of(grants[name])} gets a binding to read {space}" for space, name in missing]
        reasons += [f"{_user_of(grants[name])} no longer reads {space}" for space, name in surplus]
        added = [_reader_in(space, grants[name]) for space, name in missing]
        return Change(self.id, self.title, Kind.UPDATE, "; ".join(reasons), tuple(_actions(added, surplus)))


def _user_of(binding: Mapping[str, Any]) -> str:
    return str(binding["subjects"][0]["name"])


def _reader_in(namespace: str, cluster_wide: Mapping[str, Any]) -> dict[str, Any]:
    """The owner takes it along if the grant is revoked while `up` runs."""
    metadata = cluster_wide["metadata"]
    group = cluster_wide["roleRef"]["apiGroup"]
    owner = {
        "apiVersion": f"{group}/v1",
        "kind": "ClusterRoleBinding",
        "name": metadata["name"],
        "uid": metadata["uid"],
    }
    return {
        "apiVersion": f"{group}/v1",
        "kind": "RoleBinding",
        "metadata": {
            "name": metadata["name"],
            "namespace": namespace,
            "labels": metadata["labels"],
            "annotations": {LABEL: metadata.get("annotations", {}).get(LABEL, "")},
            "ownerReferences": [owner],
        },
        "roleRef": {"apiGroup": group, "kind": "ClusterRole", "name": READER},
        "subjects": cluster_wide["subjects"],
    }


def _actions(added: list[dict[str, Any]], surplus: list[tuple[str, str]]) -> Iterator[Shell]:
    if added:
        listed = json.dumps({"apiVersion": "v1", "kind": "List", "items": added})
        script = kubectl_prelude() + "kubectl apply --server-side -f - >/dev/null\n"
        yield Shell("create their bindings", script, 120, stdin=listed.encode())
    if surplus:
        commands = (("kubectl", "-n", space, "delete", "rolebinding", name) for space, name in surplus)
        script = kubectl_prelude() + "".join(f"{join(words)} --ignore-not-found || exit\n" for words in commands)
        yield Shell("delete their bindings", script, 120)
