"""How alerts and backups leave the site: with `host.proxy_for: all`, by the same rule as images."""

from __future__ import annotations

from mlops_infra.model.cluster import Cluster
from mlops_infra.phases.host.proxy import containerd_proxy, proxy_environment

__all__ = ["outbound_environment", "outbound_proxy"]


def outbound_proxy(cluster: Cluster, url: str) -> str:
    """The proxy for a URL; empty if it is reached directly."""
    return containerd_proxy(cluster, url) if cluster.host.proxy_for == "all" else ""


def outbound_environment(cluster: Cluster) -> dict[str, str]:
    """The same rule as variables for a Go program; empty if it uses no proxy."""
    return proxy_environment(cluster) if cluster.host.proxy_for == "all" else {}
