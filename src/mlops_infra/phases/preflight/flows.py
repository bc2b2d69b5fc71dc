"""The traffic that the firewall of a host must let pass."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Literal

from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.hosts import Host
from mlops_infra.phases.preflight.ports import services

__all__ = ["Flow", "flows"]


@dataclass(frozen=True, slots=True)
class Flow:
    """New connections from (`in`, `routed`) or to (`out`) a peer: an address, the network of pods, or `CLIENTS`.

    `port` is 0 for any port, and for a protocol without ports.
    """

    direction: Literal["in", "out", "routed"]
    peer: str
    protocol: str
    port: int


def flows(cluster: Cluster, host: Host) -> Iterator[Flow]:
    """Pods reach their own node from their own address, and other hosts from the address of their node."""
    own, pods = host.node_address, cluster.network.pod_cidr
    for service in services(cluster):
        for port in service.ports:
            if own in service.servers:
                peers = (one for one in service.clients if one != own and (one != pods or host in cluster.nodes))
                yield from (Flow("in", peer, service.protocol, port) for peer in peers)
            if own in service.clients:
                yield from (Flow("out", peer, service.protocol, port) for peer in service.servers if peer != own)
    if host in cluster.nodes:
        yield from (Flow("out", pods, "tcp", 0), Flow("routed", pods, "tcp", 0))
