"""What both ingress controllers share: namespace, node ports, load balancer address and ingress class."""

from __future__ import annotations

from mlops_infra.addons.ingress.client_address import PORTS
from mlops_infra.model.client_address import proxy_node_ports, proxy_senders
from mlops_infra.model.cluster import Cluster
from mlops_infra.phases.addon.manifests import manifests
from mlops_infra.phases.addon.objects import Manifest
from mlops_infra.phases.addon.placement import spread

__all__ = [
    "ANY_CONTROLLER",
    "CLASS",
    "CONTROLLER_LABELS",
    "NAMESPACE",
    "NODE_PORTS",
    "entry_objects",
    "keep_available",
    "traffic_policy",
]

NAMESPACE = "ingress-nginx"
NODE_PORTS = "ingress-nginx-controller"
CLASS = "nginx"
CONTROLLER_LABELS = {"app.kubernetes.io/name": "ingress-nginx", "app.kubernetes.io/component": "controller"}
"""Labels of the pods of either controller."""
ANY_CONTROLLER = {"mlops-infra.io/selects": "any-controller"}
"""The label of the Service with our selector. Upstream's selector has more labels, which a plan would not notice."""


def entry_objects(cluster: Cluster) -> tuple[Manifest, ...]:
    """The objects that both controllers need. Those that ingress-nginx has in its own manifest are taken from there."""
    return manifests(
        "ingress/entry-points",
        cluster,
        labels=CONTROLLER_LABELS,
        any_controller=ANY_CONTROLLER,
        traffic_policy=traffic_policy(cluster),
        proxy_ports=PORTS,
        proxy_node_ports=proxy_node_ports(cluster),
    )


def traffic_policy(cluster: Cluster) -> str:
    """Returns the `externalTrafficPolicy` of the plain node ports.

    `Local` keeps the address of a client that bypasses HAProxy. With several nodes each must answer HAProxy's checks,
    so there the firewall closes these ports instead.
    """
    if proxy_senders(cluster) and len(cluster.nodes) == 1:
        return "Local"
    return "Cluster"


def keep_available(cluster: Cluster, deployment: Manifest) -> None:
    """Spreads the pods of a controller over the nodes, and lets each leave the Services while it still serves."""
    deployment["spec"]["replicas"], pod = cluster.ingress_replicas, deployment["spec"]["template"]["spec"]
    spread(pod, CONTROLLER_LABELS)
    # Tainted nodes do not count: masters, drained and dead nodes.
    pod["topologySpreadConstraints"][0] |= {"whenUnsatisfiable": "DoNotSchedule", "nodeTaintsPolicy": "Honor"}
    # MetalLB moves the address away from a node only when its pod is not ready. A slow response is no failure.
    pod["containers"][0]["readinessProbe"] |= {"periodSeconds": 2, "failureThreshold": 2, "timeoutSeconds": 5}
