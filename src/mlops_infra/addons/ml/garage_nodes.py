"""Refuses an `ml.object_store_nodes` that leaves an instance of Garage without a node."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any

from mlops_infra.addons.ml.shared import NAMESPACE, instances_of
from mlops_infra.core import ApiObject, Facts, Probe
from mlops_infra.kube.objects import Object
from mlops_infra.kube.probes import NODES, nodes_in
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.hosts import Host
from mlops_infra.model.sections.ml import SEAWEEDFS
from mlops_infra.phases.preflight.finding import PreflightFinding

__all__ = ["is_chosen", "probes", "stranded_instances"]

_SELECTED_NODE = "volume.kubernetes.io/selected-node"


def is_chosen(cluster: Cluster, host: Host, nodes: Mapping[str, Object]) -> bool:
    """Whether a host has the labels, also after the next `up`, and no taint against Garage. `nodes` are the API's."""
    if any(taint.effect != "PreferNoSchedule" for taint in cluster.taints_of(host)):
        return False
    present = nodes[host.name].labels if host.name in nodes else {"kubernetes.io/hostname": host.name}
    return cluster.ml.object_store_nodes.items() <= {**present, **host.labels}.items()


def probes(cluster: Cluster) -> frozenset[Probe[Any]]:
    return frozenset({NODES, *_claims(cluster)} if cluster.ml.object_store_nodes else ())


def stranded_instances(cluster: Cluster, api: Facts) -> Iterator[PreflightFinding]:
    if not cluster.ml.object_store_nodes or not (claims := _claims(cluster)):
        return
    chosen = {host.name for host in cluster.pod_nodes if is_chosen(cluster, host, nodes_in(api))}
    known = {host.name for host in cluster.pod_nodes if not cluster.taints_of(host)}
    for claim in claims:
        node = Object(api.value(claim) or {}).annotations.get(_SELECTED_NODE)
        if node in known - chosen and cluster.storage.is_ours:
            yield PreflightFinding(
                node,
                "refuse",
                f"it has the volume {claim.name} of Garage, but not the labels of `ml.object_store_nodes`",
                "That instance could not start anywhere.",
                f"give {node} these labels in cluster.yaml; an instance moves when its node is removed",
            )
    if len(chosen) < (wanted := instances_of(cluster, cluster.ml_store)):
        brief = f"{len(chosen)} nodes have the labels of `ml.object_store_nodes`, and Garage has {wanted} instances"
        # With two of three it works, as after the removal of a node.
        yield PreflightFinding("", "warn" if len(chosen) * 2 > wanted else "refuse", brief, "", "label more nodes")


def _claims(cluster: Cluster) -> list[ApiObject]:
    return [
        ApiObject("v1", "PersistentVolumeClaim", f"data-{store}-{number}", NAMESPACE)
        for store in cluster.ml_stores
        if store != SEAWEEDFS
        for number in range(instances_of(cluster, store))
    ]
