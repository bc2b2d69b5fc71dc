"""Traefik as a replacement of ingress-nginx: its provider reads the same Ingresses and most of their annotations."""

from __future__ import annotations

from mlops_infra.addons.ingress.client_address import PORTS, trusted
from mlops_infra.addons.ingress.entry_points import CONTROLLER_LABELS, keep_available
from mlops_infra.addons.ingress.names import TRANSFER_SECONDS
from mlops_infra.model.cluster import Cluster
from mlops_infra.phases.addon.manifests import manifests
from mlops_infra.phases.addon.objects import Manifest
from mlops_infra.render import render

__all__ = ["TRAEFIK", "objects"]

TRAEFIK = "traefik"
_LABELS = {**CONTROLLER_LABELS, "app.kubernetes.io/instance": TRAEFIK}
"""The label `instance` keeps the Deployment from adopting pods of ingress-nginx."""


def objects(cluster: Cluster) -> tuple[Manifest, ...]:
    """Traefik's own objects. The shared ones are in `entry_points.entry_objects`."""
    host, path = cluster.endpoint_name, cluster.ingress.health_path
    health = render("ingress/traefik-health.yaml.j2", host=host, path=path, has_stores=cluster.ml.has_stores)
    # Traefik takes connections with and without the PROXY protocol at one port. Other Services find it by name.
    ports = {"http": 8080, "https": 8443, "metrics": 10254} | (PORTS if cluster.lb.ingress.proxy_protocol else {})
    values = {"health": health, "labels": _LABELS, "ports": ports, "trusted": trusted(cluster)}
    *others, deployment = manifests("ingress/traefik", cluster, transfer=TRANSFER_SECONDS, **values)
    keep_available(cluster, deployment)
    return *others, deployment
