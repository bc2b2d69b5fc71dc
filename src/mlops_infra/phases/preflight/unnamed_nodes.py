"""Findings about nodes that cluster.yaml does not name, and that the firewall may therefore block."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from ipaddress import ip_address, ip_network

from mlops_infra.kube.node import Node
from mlops_infra.model.cluster import Cluster
from mlops_infra.phases.preflight.finding import PreflightFinding

__all__ = ["unnamed_node_findings"]


def unnamed_node_findings(cluster: Cluster, unnamed: Iterable[Node]) -> Iterator[PreflightFinding]:
    """The hosts learn such nodes from Flannel, but not from every other pod network. A master would lose etcd."""
    if not cluster.security.has_firewall or cluster.network.is_ours:
        return
    allowed = [ip_network(cidr) for cidr in cluster.security.allow_from]
    for node in unnamed:
        addresses = [one["address"] for one in node.status.get("addresses") or () if one["type"] == "InternalIP"]
        if not node.is_ready or any(ip_address(one) in network for one in addresses for network in allowed):
            continue
        yield PreflightFinding(
            "",
            "refuse" if node.group == "masters" else "warn",
            f"the firewall may block the node {node.name}, which is not in cluster.yaml",
            "with `network.cni: none` the hosts may not know it, and would close etcd, kubelets and metrics to it",
            f"add it to `hosts.{node.group}`, or its address ({', '.join(addresses)}) to `security.allow_from`",
        )
