"""Findings about a host's own networks: a leased address, and interfaces or routes in the platform's ranges."""

from __future__ import annotations

from collections.abc import Iterator
from fnmatch import fnmatchcase
from ipaddress import ip_network

from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.hosts import Host
from mlops_infra.phases.host.firewall_rules import PLUGIN_INTERFACES
from mlops_infra.phases.preflight.finding import PreflightFinding, Severity
from mlops_infra.phases.preflight.report import HostReport
from mlops_infra.phases.preflight.routes import Route

__all__ = ["network_findings"]

_OWN_INTERFACES = (*PLUGIN_INTERFACES, "kube-ipvs0", "nodelocaldns")
_PREFIX_OF_A_NODE = 24
_WIDE_PREFIX = 8
"""A route with a prefix up to this length, such as a VPN's 10.0.0.0/8, says nothing about the addresses in use."""


def network_findings(
    cluster: Cluster, host: Host, report: HostReport, *, is_new_platform: bool
) -> Iterator[PreflightFinding]:
    """A lease is only a warning, because clouds lease fixed addresses. It is named until the host is in service.

    An overlap refuses only a new platform, because an existing one cannot choose other ranges.
    """
    if report.leased_on and report.is_new:
        yield PreflightFinding(
            host.name,
            "warn",
            f"its address {host.node_address} on {report.leased_on} is a lease of DHCP",
            "if the host gets another address, its part of the platform stops until you repair it",
            "reserve the address on the DHCP server, or make it static; in a cloud it is usually fixed already",
        )
    # The routes that somebody else's pod network makes cannot be told from the site's.
    has_unknown_routes = report.kubeadm and (host.adopted or not cluster.network.is_ours)
    if host in cluster.nodes and not has_unknown_routes:
        routes = [route for route in report.routes if _is_of_the_site(cluster, report, route)]
        for key, cidr in (("pod_cidr", cluster.network.pod_cidr), ("service_cidr", cluster.network.service_cidr)):
            yield from _overlaps(host, routes, key, cidr, may_refuse=is_new_platform)


def _is_of_the_site(cluster: Cluster, report: HostReport, route: Route) -> bool:
    """Whether a route is neither the platform's own, nor that of a bridge of Docker, which has its own finding."""
    if any(fnmatchcase(route.interface, pattern) for pattern in _OWN_INTERFACES):
        return False
    if any(route.interface == bridge for bridge, _ in report.docker_networks):
        return False
    if not route.gateway or route.network.network_address not in ip_network(cluster.network.pod_cidr):
        return True
    # Flannel reaches the pods of another node through that node, also if cluster.yaml does not name it any more.
    # A reset leaves these routes behind.
    has_been_a_node = report.kubeadm or report.prepared
    return not has_been_a_node and all(route.gateway != node.node_address for node in cluster.nodes)


def _overlaps(host: Host, routes: list[Route], key: str, cidr: str, *, may_refuse: bool) -> Iterator[PreflightFinding]:
    """One finding for each interface, about its widest network. Only one inside the range can refuse."""
    ours = ip_network(cidr)
    by_interface: dict[str, list[Route]] = {}
    for route in routes:
        if route.network.prefixlen > _WIDE_PREFIX and route.network.overlaps(ours):
            by_interface.setdefault(route.interface, []).append(route)
    for interface, overlapping in by_interface.items():
        inside = [route.network for route in overlapping if route.network.prefixlen >= ours.prefixlen]
        # A reset may have left Flannel's routes to nodes that cluster.yaml no longer names.
        may_be_left = key == "pod_cidr" and all(
            route.gateway and route.network.prefixlen == _PREFIX_OF_A_NODE for route in overlapping
        )
        severity: Severity = "refuse" if inside and may_refuse and not may_be_left else "warn"
        widest = min(inside or [route.network for route in overlapping], key=lambda network: network.prefixlen)
        yield PreflightFinding(
            host.name,
            severity,
            f"the network {widest} on {interface} overlaps `network.{key}`, {ours}",
            "the platform takes these addresses for itself, so this host and its pods cannot reach the site's",
            f"for a new platform, choose another `network.{key}` in cluster.yaml, or with "
            f"the option --{key.replace('_', '-')} of `init`; "
            f"or move that network: ip route show table all dev {interface}",
        )
