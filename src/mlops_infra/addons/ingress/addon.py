"""The `ingress` phase: the controller for Ingress objects, with fixed node ports and a LoadBalancer address.

`ingress.controller` selects the controller. The rest of the platform only knows its node ports (`lb.ingress`) and the
path of its health check (`Cluster.ingress.health_path`). Each controller has its own inventory in the cluster, and is
deleted only when the other one is ready.

Traefik is the default because it reads the annotations of the retired ingress-nginx. F5's controller reads other ones,
and with the Gateway API every Ingress would have to be converted.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import replace
from pathlib import Path

from mlops_infra.addons.ingress import nginx as ingress_nginx
from mlops_infra.addons.ingress import traefik as ingress_traefik
from mlops_infra.addons.ingress.certificate import certificate, no_certificate
from mlops_infra.addons.ingress.entry_points import CONTROLLER_LABELS, NAMESPACE, NODE_PORTS, entry_objects
from mlops_infra.addons.ingress.reserved import policy_objects
from mlops_infra.addons.ingress.site_settings import ObjectsWithSiteSettings
from mlops_infra.addons.ingress.traefik import TRAEFIK
from mlops_infra.addons.ingress.wildcard import CERTIFICATE, authority, wildcard_resources, wildcard_timer
from mlops_infra.core import ApiObject, Resource, StepId
from mlops_infra.kube.objects import selector_text
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.entrance import haproxy_hosts
from mlops_infra.model.sections.hosts import Host
from mlops_infra.operations.service import Deployment
from mlops_infra.phases.addon.capabilities import HasInputs, IsMonitored, Reports, RunsOnHosts
from mlops_infra.phases.context import PhaseContext
from mlops_infra.resources import ApiObjects, ApiReady

__all__ = ["ADDON"]

NAME = "ingress"
_DELETION_NOTE = "{} serves by then, at the same node ports and addresses"


def _nginx(cluster: Cluster, context: PhaseContext) -> tuple[Resource, ...]:
    """Traefik is deleted after ingress-nginx is ready."""
    made = ingress_nginx.objects(context.manifest("ingress_nginx"), cluster)
    title = "NGINX ingress controller"
    wildcard, named = wildcard_resources(cluster, context.tls)
    return (
        ObjectsWithSiteSettings(title, made, inventory=NAME),
        certificate(),
        *wildcard,
        ApiReady(title, tuple(one for one in made if one["kind"] == "Deployment")),
        *named,
        ApiObjects("Traefik", (), inventory=TRAEFIK, parting=_DELETION_NOTE.format("ingress-nginx")),
    )


def _traefik(cluster: Cluster, context: PhaseContext) -> tuple[Resource, ...]:
    """First Traefik, then the shared objects. Applying the shared ones deletes the pods of ingress-nginx.

    If Traefik does not become ready, the run stops before that, and ingress-nginx continues to serve.
    """
    made, (wildcard, named) = ingress_traefik.objects(cluster), wildcard_resources(cluster, context.tls)
    shared = entry_objects(cluster)
    first = tuple(one for one in shared if one["kind"] == "Namespace" or one["spec"].get("type") == "NodePort")
    return (
        ApiObjects("Node ports of the ingress controller", first),
        *wildcard,
        ApiObjects("Traefik", made, inventory=TRAEFIK),
        ApiReady("Traefik ingress controller", tuple(o for o in made if o["kind"] == "Deployment")),
        ApiObjects(
            "Entrance of the ingress controller",
            shared,
            inventory=NAME,
            parting=_DELETION_NOTE.format("Traefik"),
        ),
        no_certificate(),
        *named,
    )


def _none() -> tuple[Resource, ...]:
    parts = {"Wildcard certificate": "wildcard", "Traefik": TRAEFIK, "Ingress controller": NAME}
    return tuple(ApiObjects(title, (), inventory=inventory) for title, inventory in parts.items())


class Ingress(RunsOnHosts, HasInputs, IsMonitored, Reports):
    def parts(self, cluster: Cluster) -> tuple[str, ...]:
        return {"nginx": ("ingress",), "traefik": ("traefik",)}.get(cluster.ingress.controller, ())

    def resources(self, cluster: Cluster, context: PhaseContext) -> tuple[Resource, ...]:
        chosen = _traefik if cluster.ingress.controller == TRAEFIK else _nginx
        # The node ports come first: other Services could get them at random.
        ports, *others = chosen(cluster, context) if self.is_installed(cluster) else _none()
        return ports, ApiObjects("Reserved host names", policy_objects(cluster), inventory="host-names"), *others

    def after(self, cluster: Cluster) -> Iterable[StepId]:
        # HAProxy stops using the PROXY protocol before the controller's ports for it close.
        return (StepId("lb", host.name) for host in haproxy_hosts(cluster))

    def images(self, cluster: Cluster, host: Host | None = None) -> tuple[str, ...]:
        own = cluster.ingress.traefik_image if cluster.ingress.controller == TRAEFIK else None
        return tuple(own or image for image in super().images(cluster, host))

    def listed(self, cluster: Cluster) -> Iterable[tuple[str, str, ApiObject]]:
        name = cluster.ingress.component
        yield NAME, getattr(cluster.versions, name), self.workloads[name]

    def host_resources(self, phase: str, cluster: Cluster, context: PhaseContext) -> tuple[Resource, ...]:
        return wildcard_timer(cluster) if phase == "masters" else ()

    def moved_before_drains(self, cluster: Cluster) -> Iterable[Deployment]:
        selector = selector_text(CONTROLLER_LABELS)
        own = self.workloads_of(cluster).values() if len(cluster.pod_nodes) > 1 else ()
        return (Deployment(NAMESPACE, one.name, selector) for one in own)

    def with_inputs(self, cluster: Cluster, context: PhaseContext, base: Path) -> PhaseContext:
        from mlops_infra.app.user_files.tls import site_certificate

        return replace(context, tls=site_certificate(cluster, base))

    def alerts(self, cluster: Cluster) -> Iterable[str]:
        yield "ingress-traefik" if cluster.ingress.controller == TRAEFIK else NAME
        yield from ["ingress-certificate"] * bool(cluster.ingress.domain)

    def certificates(self, cluster: Cluster) -> Mapping[ApiObject, str]:
        own = {} if cluster.ingress.tls else {authority(cluster): "CA of ingress.domain"}
        return {CERTIFICATE: "names below ingress.domain", **own} if cluster.ingress.domain else {}

    def self_checked(self, cluster: Cluster) -> Iterable[str]:
        yield from [f"{NAMESPACE}/{ingress_nginx.WEBHOOK_SERVICE}"] * (cluster.ingress.controller == "nginx")
        # The budget of a single pod allows no eviction, but a drain moves that pod first.
        yield from [f"{NAMESPACE}/{NODE_PORTS}"] * (cluster.ingress_replicas == 1)


ADDON = Ingress(
    name=NAME,
    title="Ingress controller",
    namespace=NAMESPACE,
    workloads={
        "ingress_nginx": ApiObject("apps/v1", "Deployment", ingress_nginx.CONTROLLER, NAMESPACE),
        TRAEFIK: ApiObject("apps/v1", "Deployment", TRAEFIK, NAMESPACE),
    },
    switch=("ingress.controller", "none"),
    logs={NAME: f"{NAMESPACE}_*/*"},
    is_adoptable=True,
    serves_workloads=True,
)
