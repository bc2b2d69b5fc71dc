"""Traefik as a replacement of ingress-nginx: its provider reads the same Ingresses and most of their annotations."""

from __future__ import annotations

from mlops_infra.addons.ingress.client_address import PORTS
from mlops_infra.addons.ingress.entry_points import CONTROLLER_LABELS, keep_available
from mlops_infra.addons.ingress.names import TRANSFER_SECONDS
from mlops_infra.model.client_address import proxy_senders, sends_from_masters, trusted_sources
from mlops_infra.model.cluster import Cluster
from mlops_infra.phases.addon.manifests import manifests
from mlops_infra.phases.addon.objects import Manifest
from mlops_infra.render import render

__all__ = ["TRAEFIK", "objects"]

TRAEFIK = "traefik"
_LABELS = {**CONTROLLER_LABELS, "app.kubernetes.io/instance": TRAEFIK}
"""The label `instance` keeps the Deployment from adopting pods of ingress-nginx."""
_PORTS = {"http": 8080, "https": 8443, "metrics": 10254}
_LOOPBACK = "127.0.0.1"


def objects(cluster: Cluster) -> tuple[Manifest, ...]:
    """Traefik's own objects. The shared ones are in `entry_points.entry_objects`."""
    ports = dict(_PORTS)
    trusted = []
    relays = {}
    if sends_from_masters(cluster):
        # kube-proxy gives the clients of the plain node ports the same address as a master's HAProxy. So that one gets
        # ports of its own, which relay its connections through the loopback interface, and only that is believed.
        relays = PORTS
        trusted = [_LOOPBACK]
    elif proxy_senders(cluster):
        # Traefik takes connections with and without the PROXY protocol at one port. Other Services find it by name.
        ports |= PORTS
        trusted = trusted_sources(cluster)
    health = render(
        "ingress/traefik-health.yaml.j2",
        host=cluster.endpoint_name,
        path=cluster.ingress.health_path,
        has_stores=cluster.ml.has_stores,
        relayed_to={name: f"{_LOOPBACK}:{ports[name]}" for name in relays},
        senders=trusted_sources(cluster),
    )
    values = {"health": health, "labels": _LABELS, "ports": ports, "relays": relays, "trusted": trusted}
    *others, deployment = manifests("ingress/traefik", cluster, transfer=TRANSFER_SECONDS, **values)
    keep_available(cluster, deployment)
    return *others, deployment
