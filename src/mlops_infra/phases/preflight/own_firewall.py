"""Findings about the platform's firewall: that it is declined, and nodes outside of cluster.yaml that it may block."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from ipaddress import ip_address, ip_network

from mlops_infra.kube.node import Node
from mlops_infra.model.cluster import Cluster
from mlops_infra.phases.preflight.finding import PreflightFinding

__all__ = ["declined_findings", "unnamed_node_findings"]


def declined_findings(cluster: Cluster) -> Iterator[PreflightFinding]:
    """Warns of a declined firewall, because the line may have been copied without anybody's decision."""
    if not cluster.security.has_firewall:
        yield PreflightFinding(
            "",
            "warn",
            "`security.firewall: false` leaves pods, Services and metrics open to the hosts' network",
            "one route is enough to reach every pod, and to get around the network policies",
            "remove that line from cluster.yaml; node ports then stay open",
        )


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
