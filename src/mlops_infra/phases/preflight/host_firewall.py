"""Findings about a firewall that runs on a host: ufw or firewalld."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.hosts import Host
from mlops_infra.phases.preflight.finding import PreflightFinding
from mlops_infra.phases.preflight.firewalld import Firewalld
from mlops_infra.phases.preflight.flows import Flow, flows
from mlops_infra.phases.preflight.ports import CLIENTS, is_ipv4
from mlops_infra.phases.preflight.report import HostReport
from mlops_infra.phases.preflight.ufw import Ufw

__all__ = ["firewall_findings"]


def firewall_findings(cluster: Cluster, reports: Mapping[str, HostReport]) -> Iterator[PreflightFinding]:
    """Refuses a new host that blocks the platform's own traffic. Of a host in service only the traffic with new hosts
    is checked, with a warning."""
    new = {cluster.host_named(name).node_address for name, report in reports.items() if report.is_new}
    for name, report in reports.items() if new else ():
        host = cluster.host_named(name)
        for firewall in _firewalls(cluster, host, report):
            blocked = [
                flow
                for flow in flows(cluster, host)
                if (report.is_new or flow.peer in new) and _is_checked(flow.peer) and not firewall.allows(flow)
            ]
            if blocked:
                is_fatal = report.is_new and firewall.is_certain and any(flow.peer != CLIENTS for flow in blocked)
                blocks = "blocks" if firewall.is_certain else "may block"
                yield PreflightFinding(
                    name,
                    "refuse" if is_fatal else "warn",
                    f"{firewall.name} {blocks} {_described(cluster, blocked)}",
                    f"{firewall.name} is active, and mlops-infra does not change its rules",
                    " && ".join(dict.fromkeys(firewall.commands(blocked))),
                )


def _firewalls(cluster: Cluster, host: Host, report: HostReport) -> Iterator[Ufw | Firewalld]:
    if not is_ipv4(host.node_address):
        return
    if any(line.startswith("-A ufw") for line in report.ufw):
        own = [host.node_address, *([cluster.lb.vip.address] if cluster.lb.vip else [])]
        inside = [*(one.node_address for one in cluster.all_hosts), cluster.network.pod_cidr]
        yield Ufw(report.ufw, report.card, [*filter(is_ipv4, own)], [*filter(_is_checked, inside)])
    if report.firewalld:
        yield Firewalld(report.firewalld, report.zone, report.card)


def _is_checked(peer: str) -> bool:
    return peer == CLIENTS or is_ipv4(peer.partition("/")[0])


def _described(cluster: Cluster, blocked: list[Flow]) -> str:
    """Such as `10250/tcp from master-1, pods; 8472/udp to worker-1`."""
    names = {one.node_address: one.name for one in cluster.all_hosts} | {cluster.network.pod_cidr: "pods"}
    parts = []
    for direction, word in (("in", "from"), ("out", "to"), ("routed", "routed for")):
        if chosen := [flow for flow in blocked if flow.direction == direction]:
            ports = sorted({(flow.port, flow.protocol) for flow in chosen})
            peers = dict.fromkeys(names.get(flow.peer, flow.peer) for flow in chosen)
            said = ", ".join(f"{port}/{protocol}" if port else protocol for port, protocol in ports)
            parts.append(f"{said} {word} {', '.join(peers)}")
    return "; ".join(parts)
