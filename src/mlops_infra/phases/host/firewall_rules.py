"""The nftables table of one host: who may connect to its ports, to pods and to the addresses of Services."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from ipaddress import ip_network
from typing import NamedTuple

from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.hosts import Host, Role
from mlops_infra.model.sections.ranges import is_address
from mlops_infra.phases.preflight.ports import NODE_PORTS, Guarded, guarded_ports
from mlops_infra.render import render

__all__ = ["PLUGIN_INTERFACES", "host_addresses", "rules"]

_EARLY_INTERFACES = ("cni-podman*", "nerdctl0")
"""Pods that start before Flannel, such as CoreDNS, join the network of Podman or nerdctl where a host has one."""
PLUGIN_INTERFACES = (
    "cni*",
    "flannel*",
    "cali*",
    "tunl0",
    "vxlan.calico",
    "wireguard.cali",
    "lxc*",
    "cilium_*",
    "kube-bridge",
    "weave",
    "antrea-*",
    "ovn*",
)
"""The interfaces of common CNI plugins. Calico and Cilium often give pods addresses outside of `network.pod_cidr`."""


class _Range(NamedTuple):
    """A network, with the word and the number by which the rules name its family."""

    cidr: str
    ip: str
    version: int


def rules(cluster: Cluster, host: Host) -> str:
    """Returns the table of one host. It fills the sets `operators`, `peers`, `own` and `docker` itself."""
    role = cluster.role(host.name)
    guards = tuple(guarded_ports(cluster, role))
    of_others = _guards_of_others(cluster) if role != "lb" else {}
    all_guards = (*guards, *(guard for more in of_others.values() for guard in more))
    return render(
        "firewall/rules.nft.j2",
        sets=[(f"{name}{family}", found) for name, all in _sets(cluster) for family, found in _families(all)],
        guards=guards,
        guards_of_others=of_others,
        chains=list(dict.fromkeys(guard.peers for guard in all_guards)),
        is_strict=cluster.security.has_strict_firewall,
        is_node=role != "lb",
        pods=_range(cluster.network.pod_cidr),
        services=_range(cluster.network.service_cidr),
        has_flannel=cluster.network.is_ours,
        other_interfaces=_EARLY_INTERFACES if cluster.network.is_ours else PLUGIN_INTERFACES,
    )


def _guards_of_others(cluster: Cluster) -> dict[str, list[Guarded]]:
    """Returns the platform's own ports on all hosts, by the name of the set with these hosts."""
    roles: dict[str, Role] = {"masters": "master", "nodes": "worker", "balancers": "lb"}
    return {
        name: [guard for guard in guarded_ports(cluster, role) if NODE_PORTS not in guard.ports]
        for name, role in roles.items()
    }


def _range(cidr: str) -> _Range:
    version = ip_network(cidr).version
    return _Range(cidr, "ip" if version == 4 else "ip6", version)


def host_addresses(cluster: Cluster) -> list[str]:
    """Returns the addresses of all hosts. A virtual one or an external load balancer also connects to the nodes."""
    hosts = _addresses(cluster.all_hosts)
    others = (cluster.lb.vip.address if cluster.lb.vip else "", cluster.lb.external or "")
    hosts += [address for address in others if is_address(address)]
    return list(dict.fromkeys(hosts))


def _sets(cluster: Cluster) -> Iterator[tuple[str, list[str]]]:
    yield "masters", _addresses(cluster.hosts.masters)
    yield "nodes", _addresses(cluster.nodes)
    yield "balancers", _addresses(cluster.hosts.lb)
    yield "hosts", host_addresses(cluster)
    yield "operators", list(cluster.security.allow_from)
    yield "peers", []
    yield "own", []


def _addresses(hosts: Iterable[Host]) -> list[str]:
    """Both addresses of hosts that have two: routing decides which one a packet has."""
    return list(dict.fromkeys(a for host in hosts for a in (host.node_address, host.address) if is_address(a)))


def _families(addresses: list[str]) -> Iterable[tuple[str, list[str]]]:
    yield "4", [a for a in addresses if ":" not in a]
    yield "6", [a for a in addresses if ":" in a]
