"""What both ingress controllers share: namespace, node ports, load balancer address and ingress class.

The Services select the pods of either controller by the same two labels, so that both serve while one replaces the
other.
"""

from __future__ import annotations

from typing import Any

from mlops_infra.model.cluster import Cluster
from mlops_infra.phases.addon.objects import metadata, namespace, port

__all__ = [
    "CLASS",
    "CONTROLLER_LABELS",
    "LB_SERVICE",
    "NAMESPACE",
    "NODE_PORTS",
    "disruption_budget",
    "entry_objects",
    "load_balancer_service",
    "node_ports",
    "probe_often",
    "select_any_controller",
    "spread_over_nodes",
]

NAMESPACE = "ingress-nginx"
NODE_PORTS = "ingress-nginx-controller"
LB_SERVICE = "ingress-nginx-controller-lb"
CLASS = "nginx"
CONTROLLER_LABELS = {"app.kubernetes.io/name": "ingress-nginx", "app.kubernetes.io/component": "controller"}
"""Labels of the pods of either controller."""
_CLASS_OF = "k8s.io/ingress-nginx"
"""The `controller` of the ingress class. The API does not allow to change it, and Traefik's provider accepts it."""


def node_ports(cluster: Cluster) -> tuple[dict[str, Any], ...]:
    """The Service with the node ports that HAProxy uses, and its namespace.

    It has to exist before other Services of the platform: the API gives these free ports at random, and could give them
    one of those.
    """
    nodes = {"http": cluster.lb.ingress.http_node_port, "https": cluster.lb.ingress.https_node_port}
    numbers = {"http": 80, "https": 443}
    ports = [port(name, numbers[name], nodePort=nodes[name], appProtocol=name) for name in numbers]
    service = {
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": metadata(NODE_PORTS, NAMESPACE, labels=dict(CONTROLLER_LABELS)),
        "spec": {"type": "NodePort", "ports": ports},
    }
    select_any_controller(service)
    inside = namespace(NAMESPACE)
    inside["metadata"]["labels"] = {"app.kubernetes.io/name": "ingress-nginx"}
    return inside, service


def entry_objects(cluster: Cluster) -> tuple[dict[str, Any], ...]:
    """The shared objects for Traefik. For ingress-nginx most of them are in its own manifest."""
    ingress_class = {
        "apiVersion": "networking.k8s.io/v1",
        "kind": "IngressClass",
        "metadata": metadata(
            CLASS, labels=dict(CONTROLLER_LABELS), annotations={"ingressclass.kubernetes.io/is-default-class": "true"}
        ),
        "spec": {"controller": _CLASS_OF},
    }
    return *node_ports(cluster), ingress_class, load_balancer_service(), disruption_budget()


def select_any_controller(service: dict[str, Any]) -> None:
    """Makes the Service select the pods of both controllers.

    Only fields of our manifest are compared with the cluster. Upstream's selector has more labels than ours and would
    not count as a difference, so this label marks the Service that has our selector.
    """
    service["spec"]["selector"] = dict(CONTROLLER_LABELS)
    made = service["metadata"].setdefault("labels", {})
    made["mlops-infra.io/selects"] = "any-controller"


def load_balancer_service() -> dict[str, Any]:
    """The Service with an address from MetalLB.

    `externalTrafficPolicy: Local` preserves the client's address. When the announcing node dies, the address moves to a
    node that runs a controller, without waiting until the endpoints of the dead node are removed.
    """
    return {
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": metadata(LB_SERVICE, NAMESPACE, labels=dict(CONTROLLER_LABELS)),
        "spec": {
            "type": "LoadBalancer",
            "allocateLoadBalancerNodePorts": False,
            "externalTrafficPolicy": "Local",
            "selector": dict(CONTROLLER_LABELS),
            "ports": [port("http", 80, appProtocol="http"), port("https", 443, appProtocol="https")],
        },
    }


def disruption_budget() -> dict[str, Any]:
    return {
        "apiVersion": "policy/v1",
        "kind": "PodDisruptionBudget",
        "metadata": metadata(NODE_PORTS, NAMESPACE, labels=dict(CONTROLLER_LABELS)),
        "spec": {"minAvailable": 1, "selector": {"matchLabels": dict(CONTROLLER_LABELS)}},
    }


def spread_over_nodes(pod: dict[str, Any]) -> None:
    """Spreads the pods evenly over the nodes."""
    pod["topologySpreadConstraints"] = [
        {
            "maxSkew": 1,
            "topologyKey": "kubernetes.io/hostname",
            "whenUnsatisfiable": "DoNotSchedule",
            # Tainted nodes do not count: masters, drained and dead nodes.
            "nodeTaintsPolicy": "Honor",
            "labelSelector": {"matchLabels": dict(CONTROLLER_LABELS)},
            # New pods of a roll-out are spread without regard to the old pods.
            "matchLabelKeys": ["pod-template-hash"],
        }
    ]


def probe_often(container: dict[str, Any]) -> None:
    """Probes readiness every 2 s, so that a terminating pod leaves the Services while it still serves.

    MetalLB moves the address away from a node without another controller only then. Without this, clients would get
    refused connections in between.
    """
    probe = container["readinessProbe"]
    # A slow response does not count as a failure.
    probe |= {"periodSeconds": 2, "failureThreshold": 2, "timeoutSeconds": 5}
