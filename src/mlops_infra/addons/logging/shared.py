"""What all log stores have in common: names, ports and logins."""

from __future__ import annotations

from collections.abc import Mapping

from mlops_infra.model.cluster import Cluster
from mlops_infra.model.releases.addons import addon_images

__all__ = [
    "FREE_SHARE",
    "LOG_PASSWORD",
    "NAMES",
    "NAMESPACE",
    "PORT",
    "READER",
    "SIDECAR_PORT",
    "STORE_PORT",
    "USED_SHARE",
    "WRITER",
    "Routes",
    "has_store",
    "images_of",
    "store_host",
    "store_name",
]

NAMESPACE = "central-logs"
LOG_PASSWORD = "log-store"  # noqa: S105 - the name of the secret
NAMES = {"victorialogs": "victoria-logs", "opensearch": "opensearch", "elasticsearch": "elasticsearch"}
"""Of Deployment, Service and volume, by `logging.store`."""
PORT, STORE_PORT, SIDECAR_PORT = 9428, 9200, 9430
"""vmauth, which checks passwords; behind it the store, on the pod's loopback; health and metrics."""
WRITER, READER = "writer", "reader"
"""Users who only add lines (collectors and hosts), and who only search (Grafana and auditors)."""
USED_SHARE, FREE_SHARE = 0.8, 0.05
"""Of the volume: for stored lines, before the oldest are deleted; and what has to stay free, else the store refuses
lines. Not shares of the disk, as the stores' defaults are: a volume of local-path is on the disk of its node."""
Routes = Mapping[str, Mapping[str, int]]
"""For `admin`, READER and WRITER: the port in the pod, by the first regular expression that matches a path."""


def has_store(cluster: Cluster) -> bool:
    """Whether logging is on and there are nodes for the store."""
    return cluster.logging.enabled and bool(cluster.pod_nodes)


def store_name(cluster: Cluster) -> str:
    """Raises KeyError without a store."""
    return NAMES[cluster.logging.store]


def store_host(cluster: Cluster) -> str:
    """The DNS name of the store for pods."""
    return f"{store_name(cluster)}.{NAMESPACE}"


def images_of(cluster: Cluster) -> dict[str, str]:
    return addon_images("logging", cluster.versions, cluster.logging.parts)
