"""The second Prometheus and Grafana: where they run, and the proxy that uses them while the first ones are down.

A Service would spread requests over both. But only the first Grafana has the users' work, and the second Prometheus
lacks what was measured before it was added.
"""

from __future__ import annotations

from mlops_infra.addons.monitoring.access import address_fields
from mlops_infra.addons.monitoring.login import NAMESPACE
from mlops_infra.model.cluster import Cluster
from mlops_infra.phases.addon.objects import Manifest, labels, web_service
from mlops_infra.phases.addon.placement import away_from

__all__ = ["entry_services", "instances"]


def instances(cluster: Cluster, name: str, others: list[str]) -> dict[str, Manifest]:
    """The affinity of each Deployment of a program. As a requirement it could keep a pod from its volume for good."""
    pair = {name: away_from([f"{name}-2"]), f"{name}-2": away_from([name])}
    return pair if cluster.has_monitoring_standby else {name: away_from([name], others)}


def entry_services(cluster: Cluster, name: str, program: str, port: int, node_port: int) -> tuple[Manifest, ...]:
    """The Service `name` with a node port, and `name`-lb with a MetalLB address."""
    proxy: Manifest = {"selector": labels("failover"), "target": program} if cluster.has_monitoring_standby else {}
    address = address_fields(cluster, program)
    return (
        web_service(name, NAMESPACE, program, port, node_port=node_port, **proxy),
        web_service(f"{name}-lb", NAMESPACE, program, port, **proxy, **address),
    )
