"""Which ports must be free on a host, which connections between hosts must work, and who may use guarded ports.

The ports are those of https://kubernetes.io/docs/reference/networking/ports-and-protocols and of the add-ons.
"""

from __future__ import annotations

import ipaddress
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from typing import Literal

from mlops_infra.model.client_address import proxy_node_ports
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.entrance import haproxy_hosts
from mlops_infra.model.sections.hosts import MASTER_PORT, Host, Role
from mlops_infra.model.sections.ranges import is_address
from mlops_infra.phases.addon.capabilities import HostPort, UsesPorts
from mlops_infra.phases.addon.registry import having

__all__ = [
    "CLIENTS",
    "KUBELET_PORT",
    "NODE_PORTS",
    "PROXY_HEALTH_PORT",
    "Guarded",
    "Peers",
    "Service",
    "guarded_ports",
    "is_ipv4",
    "metrics_ports",
    "needed_ports",
    "node_connections",
    "ports_without_login",
    "services",
    "tcp_targets",
    "udp_targets",
]

KUBELET_PORT, _ETCD = 10250, (2379, 2380)
_ETCD_METRICS, _CONTROLLER_MANAGER, _SCHEDULER = 2381, 10257, 10259
_PROXY_METRICS = 10249
PROXY_HEALTH_PORT = 10256
_VXLAN = 8472
NODE_PORTS = "30000-32767"

Peers = Literal["masters", "nodes", "hosts", "pods"]
"""Who may connect to a guarded port, besides the operators. `hosts`: nodes and load balancers."""


@dataclass(frozen=True, slots=True)
class Guarded:
    """Ports, in nftables syntax, that only these peers may connect to."""

    what: str
    ports: tuple[str, ...]
    peers: tuple[Peers, ...]
    protocols: tuple[Literal["tcp", "udp"], ...] = ("tcp",)


CLIENTS = "clients"
"""Stands for the users of the platform, whose addresses are not known."""


@dataclass(frozen=True, slots=True)
class Service:
    """Ports on the addresses `servers`, and who connects to them: addresses, the network of pods, or CLIENTS."""

    servers: tuple[str, ...]
    clients: tuple[str, ...]
    ports: tuple[int, ...]
    protocol: str = "tcp"


_PEERS = 24
"""How many hosts of each role are tried from one host: a firewall blocks the first ones as well as the others."""
_METRICS_PEERS = 8
"""The same for ports of metrics. There are many, and each attempt is a process on a host that may be small."""


def needed_ports(cluster: Cluster, role: Role) -> frozenset[int]:
    """TCP ports that must be free on a bare host of this role."""
    lb = cluster.lb
    of_addons = {port.number for port in _addon_ports(cluster, role) if port.must_be_free}
    if role == "lb":
        return frozenset(of_addons | {lb.api_port, lb.ingress.http_port, lb.ingress.https_port, lb.stats.port})
    node = of_addons | {KUBELET_PORT, 10248, _PROXY_METRICS, PROXY_HEALTH_PORT}
    return frozenset(node | {MASTER_PORT, *_ETCD, 2381, 10257, 10259} if role == "master" else node)


def guarded_ports(cluster: Cluster, role: Role) -> Iterator[Guarded]:
    """The ports of a host of this role that are not open to all. SSH, the API and the ports of ingress are open."""
    is_strict = cluster.security.has_strict_firewall
    if is_strict:
        of_addons = [port for addon in having(UsesPorts) for port in addon.ports(cluster, role)]
    else:
        # While an add-on is off, its port may belong to another program of the site.
        of_addons = _addon_ports(cluster, role)
    metrics = [port.number for port in of_addons if port.use == "scraped"]
    if is_strict and (role == "lb" or (role == "master" and cluster.lb.on_master)):
        yield Guarded("statistics", (str(cluster.lb.stats.port),), ("hosts", "pods"))
    if role == "lb":
        if metrics:
            yield Guarded("metrics", tuple(map(str, metrics)), ("nodes", "pods"))
        return
    metrics.append(_PROXY_METRICS)
    if role == "master":
        yield Guarded("etcd", tuple(map(str, _ETCD)), ("masters",))
        metrics += [_ETCD_METRICS, _CONTROLLER_MANAGER, _SCHEDULER]
    yield Guarded("kubelet", (str(KUBELET_PORT),), ("nodes", "pods"))
    yield Guarded("metrics", tuple(map(str, sorted(metrics))), ("nodes", "pods"))
    yield Guarded("health of kube-proxy", (str(PROXY_HEALTH_PORT),), ("hosts", "pods"))
    yield from (Guarded(p.title, (str(p.number),), ("nodes",), ("tcp", "udp")) for p in of_addons if p.use == "peers")
    if cluster.network.has_tunnel:
        yield Guarded("Flannel", (str(_VXLAN),), ("nodes",), ("udp",))
    yield from (Guarded(p.title, (str(p.number),), ("nodes",)) for p in of_addons if p.use == "health")
    yield from _ingress_guards(cluster)
    if is_strict:
        yield Guarded("node ports", (NODE_PORTS,), ("hosts", "pods"), ("tcp", "udp"))
    else:
        yield from (Guarded(p.title, (str(p.number),), ("hosts", "pods")) for p in of_addons if p.use == "page")


def _ingress_guards(cluster: Cluster) -> Iterator[Guarded]:
    """Yields the node ports at which a client of the ingress controller could have another address than its own."""
    proxied = proxy_node_ports(cluster)
    if not proxied:
        return
    # At another node's port a master's pod has the address of the master, whose PROXY header is believed.
    yield Guarded("ingress with the PROXY protocol", tuple(map(str, proxied.values())), ("hosts",))
    # A single node keeps the client's address there. An external load balancer may use these ports.
    if len(cluster.nodes) > 1 and not cluster.lb.external:
        ports = cluster.lb.ingress
        yield Guarded(
            "ingress without HAProxy", (str(ports.http_node_port), str(ports.https_node_port)), ("hosts", "pods")
        )


def tcp_targets(cluster: Cluster, host: Host) -> tuple[tuple[str, int], ...]:
    """Addresses and TCP ports of other hosts that `host` must be able to connect to, each once."""
    targets = dict.fromkeys(_tcp_targets(cluster, host))
    return tuple(target for target in targets if target[0] != host.node_address)


def udp_targets(cluster: Cluster, host: Host) -> tuple[tuple[str, int], ...]:
    """Addresses and UDP ports that `host` must be able to send to: Flannel's, among nodes.

    Only one port is tried, because kernels limit ICMP "port unreachable": six at once to one sender, then one a second.
    """
    if not cluster.network.has_tunnel or cluster.role(host.name) == "lb":
        return ()
    others = [n.node_address for n in (*cluster.hosts.masters[:_PEERS], *cluster.hosts.workers[:_PEERS])]
    return tuple((address, _VXLAN) for address in dict.fromkeys(others) if address != host.node_address)


def node_connections(cluster: Cluster, role: Role) -> tuple[tuple[str, int], ...]:
    """IPv4 addresses and TCP ports of nodes that nodes of this role connect to while the platform works.

    Connections of load balancers are not included: HAProxy reports the servers that it cannot reach.
    """
    masters = [m.node_address for m in cluster.hosts.masters[:_PEERS]]
    nodes = [*masters, *(w.node_address for w in cluster.hosts.workers[:_PEERS])]
    # Pods connect to the API servers directly, through the Service `kubernetes`.
    targets = [(m, MASTER_PORT) for m in masters]
    targets += [(n, port) for port in _peer_ports(cluster) for n in nodes]
    if role == "master":
        targets += [(m, _ETCD[1]) for m in masters] + [(n, KUBELET_PORT) for n in nodes]
    return tuple(target for target in dict.fromkeys(targets) if is_ipv4(target[0]))


def services(cluster: Cluster) -> Iterator[Service]:
    """All that hosts serve to each other, to pods and to clients."""
    masters, workers, balancers, serving = (
        tuple(host.node_address for host in hosts)
        for hosts in (cluster.hosts.masters, cluster.hosts.workers, cluster.hosts.lb, cluster.pod_nodes)
    )
    nodes, lb, pods = (*masters, *workers), cluster.lb, cluster.network.pod_cidr
    yield Service(masters, (*balancers, *nodes, pods, *(() if balancers else (CLIENTS,))), (MASTER_PORT,))
    yield Service(masters, masters, _ETCD)
    yield Service(nodes, masters, (KUBELET_PORT,))
    yield Service(balancers, (*nodes, CLIENTS), (lb.api_port,))
    if lb.vip:
        yield Service(balancers, balancers, (0,), "vrrp")
    if cluster.network.has_tunnel:
        yield Service(nodes, nodes, (_VXLAN,), "udp")
    if not serving:
        return
    if cluster.ingress.controller != "none":
        entrances = tuple(host.node_address for host in haproxy_hosts(cluster))
        yield Service(entrances, (CLIENTS,), (lb.ingress.http_port, lb.ingress.https_port))
        node_ports = (lb.ingress.http_node_port, lb.ingress.https_node_port, *proxy_node_ports(cluster).values())
        yield Service(serving, balancers, node_ports)
    for port in _peer_ports(cluster):
        yield from (Service(nodes, nodes, (port,), protocol) for protocol in ("tcp", "udp"))
    for servers, role in ((masters, "master"), (workers, "worker"), (balancers, "lb")):
        yield Service(servers, (*serving, pods), tuple(_scraped_ports(cluster, role)))


def is_ipv4(text: str) -> bool:
    """Whether it is an IPv4 address, not a name or an IPv6 address."""
    try:
        return ipaddress.ip_address(text).version == 4
    except ValueError:
        return False


def _tcp_targets(cluster: Cluster, host: Host) -> Iterator[tuple[str, int]]:
    masters = [m.node_address for m in cluster.hosts.masters[:_PEERS]]
    workers = [w.node_address for w in cluster.hosts.workers[:_PEERS]]
    role, ingress = cluster.role(host.name), cluster.lb.ingress
    if role == "lb":
        serving = [n.node_address for n in cluster.pod_nodes[:_PEERS]]
        yield from ((m, MASTER_PORT) for m in masters)
        yield from ((n, p) for n in serving for p in (ingress.http_node_port, ingress.https_node_port))
        return
    # What DNS does not know is reported as such.
    address = cluster.endpoint_address
    yield address if is_address(address) else cluster.endpoint_name, cluster.endpoint_port
    if role == "master":
        yield from ((m, p) for m in masters for p in _ETCD)
        yield from ((n, KUBELET_PORT) for n in (*masters, *workers))
    yield from ((n, port) for port in _peer_ports(cluster) for n in (*masters, *workers))
    if cluster.runs_pods(host):
        yield from _metrics_targets(cluster)


def _metrics_targets(cluster: Cluster) -> Iterator[tuple[str, int]]:
    """The connections of metrics-server and Prometheus, whose pods can run on this node."""
    for hosts, role in ((cluster.hosts.masters, "master"), (cluster.hosts.workers, "worker"), (cluster.hosts.lb, "lb")):
        yield from ((h.node_address, port) for h in hosts[:_METRICS_PEERS] for port in _scraped_ports(cluster, role))


def metrics_ports(cluster: Cluster, role: str) -> Iterator[int]:
    """The ports at which a host of this role serves metrics."""
    yield cluster.lb.stats.port if role == "lb" else KUBELET_PORT
    if role == "master" and cluster.lb.on_master:
        yield cluster.lb.stats.port
    yield from (port.number for port in _addon_ports(cluster, role) if port.use == "scraped")
    if cluster.security.expose_metrics and role != "lb":
        yield from (_PROXY_METRICS, *((_ETCD_METRICS, _CONTROLLER_MANAGER, _SCHEDULER) if role == "master" else ()))


def ports_without_login(cluster: Cluster) -> list[int]:
    """The ports at which hosts serve metrics or their health to whoever can connect."""
    of_addons = (port.number for port in _addon_ports(cluster, "master") if port.use == "scraped")
    return sorted({_ETCD_METRICS, _PROXY_METRICS, PROXY_HEALTH_PORT, *of_addons})


def _scraped_ports(cluster: Cluster, role: str) -> Iterable[int]:
    return dict.fromkeys(port for addon in having(UsesPorts, cluster) for port in addon.scraped_ports(cluster, role))


def _addon_ports(cluster: Cluster, role: str) -> list[HostPort]:
    return [port for addon in having(UsesPorts) if addon.is_installed(cluster) for port in addon.ports(cluster, role)]


def _peer_ports(cluster: Cluster) -> list[int]:
    return [port.number for port in _addon_ports(cluster, "worker") if port.use == "peers"]
