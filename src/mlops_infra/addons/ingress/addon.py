"""The `ingress` phase: the controller for Ingress objects, with fixed node ports and a LoadBalancer address.

`ingress.controller` selects the controller. The rest of the platform only knows its node ports (`lb.ingress`) and the
path of its health check (`Cluster.ingress.health_path`). Each controller has its own inventory in the cluster, and is
deleted only when the other one is ready.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from typing import Any

from mlops_infra.addons.ingress import nginx as ingress_nginx
from mlops_infra.addons.ingress import traefik as ingress_traefik
from mlops_infra.addons.ingress.certificate import certificate, no_certificate
from mlops_infra.addons.ingress.client_address import proxy_service
from mlops_infra.addons.ingress.entry_points import entry_objects, node_ports
from mlops_infra.addons.ingress.reserved import policy_objects
from mlops_infra.addons.ingress.traefik import TRAEFIK
from mlops_infra.addons.ingress.wildcard import wildcard_resources
from mlops_infra.core import Phase, Resource
from mlops_infra.model.cluster import Cluster
from mlops_infra.phases.addon.shared import addon_phase, addon_resources
from mlops_infra.phases.context import PhaseContext
from mlops_infra.resources import ApiObjects, ApiReady
from mlops_infra.resources.api_leaves import differences, undeclared_entries

__all__ = ["ingress_phase"]

NAME = "ingress"
_PARTING = "{} serves by then, at the same node ports and addresses"


def ingress_phase(cluster: Cluster, context: PhaseContext) -> Phase:
    """With `controller: none`, an installed controller is deleted."""
    chosen = cluster.ingress.controller if cluster.pod_nodes else "none"
    made = {"nginx": _nginx, "traefik": _traefik}[chosen](cluster, context) if chosen != "none" else _none()
    reserved = ApiObjects("Reserved host names", policy_objects(cluster), inventory="host-names")
    # The node ports come first: other Services could get them at random.
    made = (made[0], reserved, *made[1:])
    return addon_phase(cluster, context, name=NAME, title="Ingress controller", resources=made)


def _nginx(cluster: Cluster, context: PhaseContext) -> tuple[Resource, ...]:
    """Traefik is deleted after ingress-nginx is ready."""
    made = ingress_nginx.objects(context.manifest("ingress_nginx"), cluster)
    declared, ready = addon_resources("NGINX ingress controller", made, inventory=NAME)
    if isinstance(declared, ApiObjects) and ingress_nginx.shares_settings(made):
        declared = replace(declared, compare=_without_entries_of_the_site, owns_data=False)
    wildcard, named = wildcard_resources(cluster, context.tls)
    return (
        declared,
        certificate(),
        *wildcard,
        ready,
        *named,
        ApiObjects("Traefik", (), inventory=TRAEFIK, parting=_PARTING.format("ingress-nginx")),
    )


def _without_entries_of_the_site(wanted: Mapping[str, Any], found: Mapping[str, Any]) -> list[str]:
    theirs = undeclared_entries(wanted, found)
    ours = {key: value for key, value in (found.get("data") or {}).items() if key not in theirs}
    return differences(wanted, {**found, "data": ours})


def _traefik(cluster: Cluster, context: PhaseContext) -> tuple[Resource, ...]:
    """First Traefik, then the shared objects. Applying the shared ones deletes the pods of ingress-nginx.

    If Traefik does not become ready, the run stops before that, and ingress-nginx continues to serve.
    """
    made, (wildcard, named) = ingress_traefik.objects(cluster), wildcard_resources(cluster, context.tls)
    return (
        ApiObjects("Node ports of the ingress controller", (*node_ports(cluster), *proxy_service(cluster))),
        *wildcard,
        ApiObjects("Traefik", made, inventory=TRAEFIK),
        ApiReady("Traefik ingress controller", tuple(o for o in made if o["kind"] == "Deployment")),
        ApiObjects(
            "Entrance of the ingress controller",
            (*entry_objects(cluster), *proxy_service(cluster)),
            inventory=NAME,
            parting=_PARTING.format("Traefik"),
        ),
        no_certificate(),
        *named,
    )


def _none() -> tuple[Resource, ...]:
    parts = {"Wildcard certificate": "wildcard", "Traefik": TRAEFIK, "Ingress controller": NAME}
    return tuple(ApiObjects(title, (), inventory=inventory) for title, inventory in parts.items())
