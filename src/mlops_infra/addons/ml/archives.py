"""The endpoints of `mlops`, and their archives among MLflow's artifacts. No replica starts without its archive."""

from __future__ import annotations

import shlex
from collections.abc import Iterable
from collections.abc import Set as AbstractSet
from dataclasses import dataclass

from mlops_infra.core import ApiList
from mlops_infra.model.cluster import Cluster
from mlops_infra.pod.contract.endpoints import ENDPOINT
from mlops_infra.pod.contract.store_needs import Need, Served

__all__ = ["ENDPOINTS", "Lost", "archives_of", "lost_endpoints"]

ENDPOINTS = ApiList("deployments", ENDPOINT, "apps/v1")
"""With their canaries."""


@dataclass(frozen=True, slots=True)
class Lost:
    """An endpoint whose archive is missing. `has_previous`: that of its previous version is there."""

    endpoint: Need
    served: Served
    has_previous: bool

    @property
    def name(self) -> str:
        return f"{self.endpoint.namespace}/{self.endpoint.name}"

    @property
    def remedy(self) -> str:
        """The command that mends it, for somebody with a grant for its namespace."""
        name = self.endpoint.name
        serves = self.served.serves
        if self.has_previous:
            return f"mlops rollback {name}"
        if serves.startswith("models:"):
            return f"mlops serve --keep --name {name} {shlex.quote(serves)}"
        return f"mlops serve --keep --name {name} -- {serves}"


def archives_of(cluster: Cluster, needs: Iterable[Need]) -> list[str]:
    """Returns the paths in MLflow's bucket of the kept versions of each endpoint."""
    return [
        path
        for need in needs
        if need.served and need.namespace in cluster.user_namespaces
        for path in need.in_bucket(need.archives, cluster.team_names)
    ]


def lost_endpoints(cluster: Cluster, needs: Iterable[Need], present: AbstractSet[str]) -> list[Lost]:
    """Returns the endpoints that cannot start if MLflow's bucket has only these paths."""
    lost = []
    for need in needs:
        if not need.served or need.namespace not in cluster.user_namespaces:
            continue
        previous = set(need.in_bucket(need.served.previous, cluster.team_names))
        if not set(need.in_bucket(need.served.present, cluster.team_names)) <= present:
            lost.append(Lost(need, need.served, has_previous=bool(previous) and previous <= present))
    return lost
