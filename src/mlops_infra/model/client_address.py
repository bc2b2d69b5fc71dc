"""Which HAProxy tells the ingress controller the address of each client, and which sources the controller believes."""

from __future__ import annotations

from collections.abc import Iterator
from ipaddress import ip_network

from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.hosts import Host
from mlops_infra.model.sections.ranges import is_address

__all__ = ["proxy_node_ports", "proxy_senders", "sends_from_masters", "trusted_sources"]

_MAX_NODE_NETWORKS = 256
"""Kubernetes assigns the nodes' pod networks from the start of `network.pod_cidr`, and reuses free ones."""


def proxy_senders(cluster: Cluster) -> tuple[Host, ...]:
    """Returns the hosts whose HAProxy uses the PROXY protocol."""
    is_wanted = cluster.lb.ingress.proxy_protocol
    if is_wanted is None:
        is_wanted = not cluster.is_adopted
    if not is_wanted or cluster.ingress.controller == "none":
        return ()
    # With another pod network it is unknown from which address a master's connections arrive.
    if cluster.lb.on_master and cluster.network.is_ours:
        return (*cluster.hosts.lb, *cluster.hosts.masters)
    return cluster.hosts.lb


def sends_from_masters(cluster: Cluster) -> bool:
    """Whether the HAProxy of `lb.on_master` uses the PROXY protocol."""
    return cluster.hosts.masters[0] in proxy_senders(cluster)


def proxy_node_ports(cluster: Cluster) -> dict[str, int]:
    """Returns the node ports for the PROXY protocol by `http` and `https`, or nothing if no host uses it."""
    if not proxy_senders(cluster):
        return {}
    return {"http": cluster.lb.ingress.proxy_http_node_port, "https": cluster.lb.ingress.proxy_https_node_port}


def trusted_sources(cluster: Cluster) -> list[str]:
    """Returns the addresses and networks from which the connections of `proxy_senders` reach the controller."""
    addresses = [address for host in proxy_senders(cluster) for address in (host.node_address, host.address)]
    if cluster.lb.vip:
        addresses.append(cluster.lb.vip.address)
    sources = list(dict.fromkeys(filter(is_address, addresses)))
    if sends_from_masters(cluster):
        sources.extend(_gateways(cluster))
    return sources


def _gateways(cluster: Cluster) -> Iterator[str]:
    """Yields the first two addresses of each node's pod network, which Flannel gives to the node and never to a pod.

    kube-proxy masquerades a master's connection to its own node port with one of them. Which network a master has is
    decided only when it joins.
    """
    pods = ip_network(cluster.network.pod_cidr)
    prefix = max(cluster.kubeadm.node_prefix(pods.version), pods.prefixlen)
    size = 2 ** (pods.max_prefixlen - prefix)
    for offset in range(0, min(pods.num_addresses, size * _MAX_NODE_NETWORKS), size):
        yield f"{pods.network_address + offset}/{pods.max_prefixlen - 1}"
