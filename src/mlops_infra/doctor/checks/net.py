"""Connections between nodes: TCP ports, the VXLAN tunnel and its MTU."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping
from dataclasses import dataclass

from mlops_infra.doctor.check import (
    NODES,
    OK,
    Check,
    Finding,
    Severity,
    Skipped,
    Verdict,
    api_probes,
    first_lines,
    on_host,
    restart_container,
)
from mlops_infra.doctor.evidence.needs import network_needs
from mlops_infra.doctor.evidence.nodes import firewall_rules, flannel_peers, lost_peers, node_lines
from mlops_infra.doctor.probes import NODES as LISTED
from mlops_infra.doctor.probes import SYSTEM, kubelet, output_of
from mlops_infra.doctor.view import View

__all__ = ["RESTART_FLANNEL"]

RESTART_FLANNEL = restart_container("kube-flannel", namespace="")  # older manifests put it into kube-system
"""The kubelet starts it again at once. Pods continue; for a moment new ones wait."""
_VXLAN_BYTES = 50
"""What the tunnel puts around a packet (IPv4, UDP, VXLAN and Ethernet headers)."""


@dataclass(frozen=True, slots=True)
class _Blocked:
    """A connection that failed: the names of the hosts, the port, and the result of the attempt."""

    by: str
    to: str
    port: int
    how: str


def _asked(view: View) -> list[str]:
    return [n.name for n in view.cluster.nodes if node_lines(view, n.name, "ways")]


def _shut(view: View, key: str, owners: Mapping[str, str]) -> list[_Blocked]:
    """Blocked connections between hosts that both respond; a host that does not is reported by other checks."""
    found = []
    for host in _asked(view):
        for line in node_lines(view, host, key):
            address, port, how = (*line.split(None, 2), "", "")[:3]
            owner = owners.get(address, "")
            if owner and owner != host and view.responded(owner):
                found.append(_Blocked(host, owner, int(port), how))
    return found


def _grouped(blocked: list[_Blocked]) -> Iterator[tuple[str, list[_Blocked]]]:
    """The host that most of them begin or end at, with these; then of the rest."""
    left = blocked
    while left:
        ends = Counter(one.to for one in left)
        begins = Counter(one.by for one in left)
        host, number = ends.most_common(1)[0]
        other, more = begins.most_common(1)[0]
        host = other if more > number else host
        yield host, [one for one in left if host in (one.to, one.by)]
        left = [one for one in left if host not in (one.to, one.by)]


def _evidence(blocked: list[_Blocked]) -> str:
    return first_lines([f"{one.by} → {one.to} port {one.port}: {one.how}" for one in blocked], 8)


def _hosts_of(host: str, blocked: list[_Blocked]) -> tuple[str, ...]:
    """The hosts where the cause may be: `host` alone if it cannot connect with several others."""
    both = tuple(dict.fromkeys([host, *(name for one in blocked for name in (one.to, one.by))]))
    return both if len(both) == 2 else (host,)


@Check.named("net.ways", Severity.ERROR, scope="cluster", needs=network_needs, depends_on=("host.firewall",))
def _connections(view: View, _: str) -> Verdict:
    """Can nodes connect to each other on all required ports? A TCP connection from every node to the API servers and
    MetalLB's speakers (7946), from masters to etcd's peers (2380) and to every kubelet (10250), for the first 24 of
    each kind. A refused connection counts as open: the service is down, which other checks report. For load balancers
    see lb.backends and lb.ingress. Each run adds a line about an aborted TLS handshake to the logs of these
    services."""
    if not _asked(view):
        return Skipped("no node could test it")
    owners = {n.node_address: n.name for n in view.cluster.nodes}
    found = []
    for host, blocked in _grouped(_shut(view, "way", owners)):
        ports = ", ".join(str(p) for p in sorted({one.port for one in blocked}))
        to_it = all(one.to == host for one in blocked)
        others = ", ".join(dict.fromkeys(one.to if one.by == host else one.by for one in blocked))
        found.append(
            Finding(
                f"{others} cannot connect to {host}, TCP port {ports}"
                if to_it
                else f"{host} and {others} cannot connect on TCP port {ports}",
                _evidence(blocked),
                "a firewall on one of these hosts or between them drops the packets",
                firewall_rules(host) + f"   # then allow TCP {ports} between the nodes",
                hosts=_hosts_of(host, blocked),
            )
        )
    return tuple(found) if found else OK


@Check.named(
    "net.vxlan",
    Severity.ERROR,
    scope="cluster",
    needs=network_needs,
    depends_on=(
        "net.ways",
        "net.mtu",
        "net.routes",
        "node.ready",
        "cni.flannel",
        "cni.podcidr",
        "host.sysctl",
        "host.modules",
    ),
)
def _tunnels(view: View, _: str) -> Verdict:
    """Can pods on different nodes reach each other? Every node connects to kube-proxy on every other node through the
    VXLAN tunnel: packets take the path of the pods' packets, over UDP port 8472."""
    if not view.cluster.network.has_tunnel:
        return Skipped("cluster.yaml uses another CNI, or host-gw")
    if not _asked(view):
        return Skipped("no node could test it")
    owners = {
        address: node.name
        for node in view.cluster.nodes
        if (system := view.facts(node.name).value(SYSTEM)) is not None
        for address in system.addresses
    }
    found, is_direct = [], view.cluster.network.backend == "vxlan-direct"
    for host, blocked in _grouped(_shut(view, "vxlan", owners)):
        others = ", ".join(dict.fromkeys(one.by if one.to == host else one.to for one in blocked))
        found.append(
            Finding(
                f"pods on {host} and pods on {others} cannot reach each other",
                _evidence(blocked),
                "UDP port 8472 (VXLAN) is dropped between them, or packets are damaged (checksum offload, MTU)"
                + ", or the network drops packets with the addresses of pods" * is_direct,
                firewall_rules(host)
                + "   # then allow UDP 8472 between the nodes"
                + ", or set `network.backend: vxlan`" * is_direct,
                hosts=_hosts_of(host, blocked),
            )
        )
    return tuple(found) if found else OK


@Check.named(
    "net.routes",
    Severity.ERROR,
    roles=NODES,
    needs=network_needs,
    api=api_probes(LISTED),
    depends_on=("node.ready", "cni.flannel", "cni.podcidr"),
)
def _routes(view: View, host: str) -> Verdict:
    """Does the node have the routes to the pods of all other nodes? Flannel writes the routes of flannel.1 only when it
    starts. The kernel removes them when the interface goes down, for example because an update restarts the host's
    network service: Flannel runs, but the node's pods are cut off."""
    nodes = view.api(LISTED)
    if not view.cluster.network.is_ours or not isinstance(nodes, tuple):
        return Skipped("cluster.yaml uses another CNI, or the API is not reachable")
    peers = flannel_peers(nodes, host)
    lost = lost_peers(output_of(view.facts(host), kubelet(view.cluster)), peers)
    if not lost:
        return OK
    return Finding(
        f"its pods cannot reach those of {len(lost)} of {len(peers)} other nodes: the routes are missing",
        first_lines([f"no route via {peer} dev flannel.1" for peer in lost], 4),
        "flannel.1 was down for a moment, or something removed the routes; Flannel writes them only when it starts",
        on_host(host, RESTART_FLANNEL),
    )


@Check.named("net.mtu", Severity.WARNING, roles=NODES, needs=network_needs)
def _mtu(view: View, host: str) -> Verdict:
    """Is the MTU of the pod network small enough? Flannel reads the MTU of its network interface when it starts. If it
    is too large, large packets are lost."""
    for line in node_lines(view, host, "mtu"):
        words = line.split()
        if len(words) != 3 or not (words[0].isdigit() and words[2].isdigit()):
            continue
        inner, card, outer = int(words[0]), words[1], int(words[2])
        if inner > outer - _VXLAN_BYTES:
            return Finding(
                f"large packets between pods are lost: the MTU of flannel.1 is {inner}, that of {card} {outer}",
                f"MTU of flannel.1 {inner}, of {card} {outer}; VXLAN adds {_VXLAN_BYTES} bytes to each packet",
                f"the MTU of {card} was reduced after Flannel had started",
                on_host(host, RESTART_FLANNEL),
            )
    return OK
