"""Findings about connections between hosts, and from hosts to package and image servers."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.hosts import MASTER_PORT
from mlops_infra.phases.preflight.finding import PreflightFinding
from mlops_infra.phases.preflight.report import HostReport

__all__ = ["tcp_findings", "udp_findings"]

_OUTCOMES = {
    "refused": "connection refused",
    "timeout": "no response",
    "blocked": "rejected, or no route",
    "unresolved": "the name cannot be resolved",
}


def tcp_findings(cluster: Cluster, reports: Mapping[str, HostReport]) -> Iterator[PreflightFinding]:
    """From hosts that are not prepared yet. A connection that the other host refuses is not blocked."""
    for host, report in reports.items():
        if report.prepared:
            continue
        yield from _between_hosts(cluster, host, reports)
        for name, port, outcome in report.outbound:
            if outcome not in ("open", "unknown"):
                yield PreflightFinding(
                    host,
                    "refuse",
                    f"cannot connect to {name} port {port}: {_OUTCOMES[outcome]}",
                    "packages or images come from there",
                    "allow the connection, or name mirrors in cluster.yaml (`mirrors:`)",
                )
        for text in report.skipped:
            yield PreflightFinding(host, "note", text)


def _between_hosts(cluster: Cluster, host: str, reports: Mapping[str, HostReport]) -> Iterator[PreflightFinding]:
    """One finding for each host that cannot be reached: all its ports have the same cause."""
    names = {h.node_address: h.name for h in cluster.all_hosts}
    blocked: dict[tuple[str, str], list[str]] = {}
    unknown = []
    for address, port, outcome in reports[host].tcp:
        # Our own firewall drops packets of hosts that are not in its rules yet. `up` adds them before they join.
        other = reports.get(names.get(address, ""))
        has_firewall = cluster.security.has_firewall and port not in (MASTER_PORT, cluster.lb.api_port)
        is_ours = has_firewall and other is not None and other.prepared
        if outcome == "blocked" or (outcome == "timeout" and not is_ours):
            blocked.setdefault((address, outcome), []).append(str(port))
        elif outcome in ("unknown", "timeout"):
            unknown.append(f"{names.get(address, address)} port {port}")
    source = cluster.host_named(host).node_address
    for (address, outcome), ports in blocked.items():
        plural = "s" * (len(ports) > 1)
        yield PreflightFinding(
            host,
            "warn",
            f"cannot connect to {names.get(address, address)} port{plural} {', '.join(ports)}: {_OUTCOMES[outcome]}",
            "a firewall between the hosts or on one of them, or the other host is down",
            f"allow tcp {', '.join(ports)} from {source} to {address}",
        )
    if unknown:
        yield _unknown(host, unknown)


def udp_findings(cluster: Cluster, reports: Mapping[str, HostReport]) -> Iterator[PreflightFinding]:
    """An ICMP "port unreachable" proves that datagrams arrive.

    No response from a bare host means that the datagram or the ICMP message was dropped. No response from a host where
    Flannel runs means nothing: its socket receives datagrams without an answer.
    """
    names = {h.node_address: h.name for h in cluster.all_hosts}
    for host, report in reports.items():
        unknown = []
        for address, port, outcome in report.udp:
            other = reports.get(names.get(address, ""))
            is_bare = other is not None and not other.prepared and not other.kubeadm
            if outcome == "blocked" or (outcome == "timeout" and is_bare):
                yield PreflightFinding(
                    host,
                    "warn",
                    f"cannot send to {names.get(address, address)} port {port}/udp: {_OUTCOMES[outcome]}",
                    "a firewall between the hosts or on one of them drops the datagrams or the ICMP messages",
                    f"allow udp {port} from {cluster.host_named(host).node_address} to {address}, and ICMP back",
                )
            elif outcome != "refused":
                unknown.append(f"{names.get(address, address)} port {port}/udp")
        if unknown:
            yield _unknown(host, unknown)


def _unknown(host: str, targets: list[str]) -> PreflightFinding:
    return PreflightFinding(host, "note", f"not known whether it can reach {', '.join(targets)}")
