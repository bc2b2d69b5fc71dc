"""What a node serves, and what has to go elsewhere before it is interrupted."""

from __future__ import annotations

from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.hosts import Host
from mlops_infra.operations.service import ServingNode
from mlops_infra.phases.addons.ingress.entry_points import CONTROLLER_LABELS, NAMESPACE
from mlops_infra.phases.addons.ingress.nginx import CONTROLLER
from mlops_infra.phases.addons.ingress.traefik import TRAEFIK

__all__ = ["moved", "only_node", "serving_node"]

_COREDNS = "kube-system coredns k8s-app=kube-dns"
_INGRESS = {"nginx": CONTROLLER, "traefik": TRAEFIK}


def serving_node(
    cluster: Cluster, host: Host, evictor: Host, version: str = "", *, deletes_bare_pods: bool = False
) -> ServingNode:
    """`evictor`: the master that drains the node. For the others see `ServingNode`."""
    # The only server of a backend stays in it: kubeadm itself uses the API through HAProxy.
    backends: tuple[str, ...] = ("api",) if host in cluster.hosts.masters and len(cluster.hosts.masters) > 1 else ()
    if cluster.runs_pods(host) and len(cluster.pod_nodes) > 1:
        backends += ("ingress-http", "ingress-https")
    return ServingNode(
        host.name,
        evictor.own_api_server,
        backends,
        moved(cluster),
        version,
        only_node(cluster) == host.name,
        deletes_bare_pods,
    )


def only_node(cluster: Cluster) -> str:
    """The name of the node whose pods have no other place; empty if there are several."""
    places = cluster.pod_nodes or cluster.hosts.masters
    return places[0].name if len(places) == 1 else ""


def moved(cluster: Cluster) -> tuple[str, ...]:
    """Deployments of the platform that may have all pods on one node: namespace, name, labels of the pods."""
    labels = ",".join(f"{key}={value}" for key, value in CONTROLLER_LABELS.items())
    ingress = _INGRESS.get(cluster.ingress.controller, "") if len(cluster.pod_nodes) > 1 else ""
    return (
        *((_COREDNS,) if len(cluster.nodes) > 1 else ()),
        *((f"{NAMESPACE} {ingress} {labels}",) if ingress else ()),
    )
