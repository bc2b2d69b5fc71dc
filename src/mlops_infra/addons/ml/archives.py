"""The endpoints of `mlops`, and their archives among MLflow's artifacts. No replica starts without its archive."""

from __future__ import annotations

import shlex
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass
from typing import Any

from mlops_infra.core import ApiList
from mlops_infra.kube.objects import Object
from mlops_infra.model.cluster import Cluster
from mlops_infra.pod.serving.switching import ENDPOINT, SERVES, STORED, previous_of

__all__ = ["ENDPOINTS", "Lost", "Served", "archives_of", "lost_endpoints"]

ENDPOINTS = ApiList("deployments", ENDPOINT, "apps/v1")
"""With their canaries."""


@dataclass(frozen=True, slots=True)
class Served:
    """An endpoint. `archive` and `previous_archive` are the paths of its two versions inside its workspace.

    `serves` is the model or the command, and `changed` the time of its last roll-out in ISO 8601.
    """

    namespace: str
    name: str
    archive: str
    previous_archive: str
    serves: str
    changed: str

    @classmethod
    def of(cls, deployment: Mapping[str, Any]) -> Served:
        found = Object(deployment)
        present = Object(found.spec["template"]).annotations
        previous = Object(previous_of(dict(deployment)) or {}).annotations
        return cls(
            namespace=found.namespace,
            name=found.labels[ENDPOINT],
            archive=present.get(STORED, ""),
            previous_archive=previous.get(STORED, ""),
            serves=present.get(SERVES, ""),
            changed=found.conditions.get("Progressing", {}).get("lastUpdateTime", ""),
        )

    def folder(self, cluster: Cluster) -> str:
        """Returns the start of its workspace's paths in MLflow's bucket."""
        return f"workspaces/{self.namespace}/" if self.namespace in cluster.team_names else ""


@dataclass(frozen=True, slots=True)
class Lost:
    """An endpoint whose archive is missing. `has_previous`: that of its previous version is there."""

    endpoint: Served
    has_previous: bool

    @property
    def name(self) -> str:
        return f"{self.endpoint.namespace}/{self.endpoint.name}"

    @property
    def remedy(self) -> str:
        """The command that mends it, for somebody with a grant for its namespace."""
        name, serves = self.endpoint.name, self.endpoint.serves
        if self.has_previous:
            return f"mlops rollback {name}"
        if serves.startswith("models:"):
            return f"mlops serve --keep --name {name} {shlex.quote(serves)}"
        return f"mlops serve --keep --name {name} -- {serves}"


def _endpoints(cluster: Cluster, deployments: Iterable[Mapping[str, Any]]) -> list[Served]:
    """Returns those that `mlops` has released in the namespaces of cluster.yaml, without canaries."""
    found = (Served.of(deployment) for deployment in deployments if Object(deployment).name.startswith("serve-"))
    return [served for served in found if served.archive and served.namespace in cluster.user_namespaces]


def archives_of(cluster: Cluster, deployments: Iterable[Mapping[str, Any]]) -> list[str]:
    """Returns the paths in MLflow's bucket of both versions of each endpoint."""
    return [
        served.folder(cluster) + path
        for served in _endpoints(cluster, deployments)
        for path in (served.archive, served.previous_archive)
        if path
    ]


def lost_endpoints(cluster: Cluster, deployments: Iterable[Mapping[str, Any]], present: Collection[str]) -> list[Lost]:
    """`present` has the paths in MLflow's bucket, or at least those of `archives_of` that exist."""
    return [
        Lost(served, bool(served.previous_archive) and served.folder(cluster) + served.previous_archive in present)
        for served in _endpoints(cluster, deployments)
        if served.folder(cluster) + served.archive not in present
    ]
