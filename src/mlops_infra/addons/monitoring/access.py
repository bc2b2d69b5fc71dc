"""Which of the monitoring programs have an HTTPS name, and which are closed to plain HTTP from other machines."""

from __future__ import annotations

from mlops_infra.model.cluster import Cluster
from mlops_infra.phases.addon.objects import Manifest, balanced

__all__ = ["address_fields", "closed_node_ports", "is_https_only", "programs_with_login"]


def programs_with_login(cluster: Cluster) -> tuple[str, ...]:
    """Returns the programs that ask for a password. Only these get an HTTPS name."""
    return ("grafana", "prometheus", "alertmanager") if cluster.has_monitoring_login else ("grafana",)


def is_https_only(cluster: Cluster, program: str) -> bool:
    """Whether other machines must use the program's HTTPS name, so that its password is not sent in clear text."""
    return cluster.ingress.closes_plain_http and program in programs_with_login(cluster)


def address_fields(cluster: Cluster, program: str) -> Manifest:
    """Returns the fields of the program's Service with a MetalLB address."""
    return balanced(cluster, cluster.monitoring.allow_from, is_closed=is_https_only(cluster, program))


def closed_node_ports(cluster: Cluster) -> dict[str, int]:
    """Returns by program the node ports that the firewall closes: also that of a Prometheus without a login."""
    ports = {"prometheus": cluster.monitoring.prometheus.node_port, "grafana": cluster.monitoring.grafana.node_port}
    return {
        program: port
        for program, port in ports.items()
        if is_https_only(cluster, program) or program not in programs_with_login(cluster)
    }
