"""The pods of a platform, and the room that its hosts will have as nodes. Both are known before it is installed."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from decimal import Decimal
from typing import Any

from mlops_infra.core import Phase, SystemFact
from mlops_infra.kube.fit import Amounts, matches, requests_of
from mlops_infra.kube.node import Node
from mlops_infra.kube.objects import Object, quantity
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.eviction import hard_threshold
from mlops_infra.model.sections.hosts import CONTROL_PLANE_TAINT, Host
from mlops_infra.phases.nodes import EXCLUDED
from mlops_infra.phases.passes.manifests import manifests_in

__all__ = ["Demand", "allocatable", "platform_demands"]

_MIB = 2**20
_CONTROL_PLANE = {"cpu": Decimal("0.65"), "memory": Decimal(100 * _MIB)}
"""What kubeadm's four static pods request together."""
_COREDNS = {"requests": {"cpu": "100m", "memory": "70Mi"}}


@dataclass(frozen=True, slots=True)
class Demand:
    """`copies` pods with these requests each, which can run on any of `nodes`."""

    name: str
    requests: Amounts
    nodes: frozenset[str]
    copies: int = 1

    def total(self, resource: str) -> Decimal:
        return self.requests.get(resource, Decimal(0)) * self.copies


def platform_demands(cluster: Cluster, phases: Iterable[Phase]) -> list[Demand]:
    """Returns the pods of Kubernetes itself, and those that the phases declare."""
    nodes = [_as_node(cluster, host) for host in cluster.nodes]
    found = [Demand("the control plane", _CONTROL_PLANE, frozenset({host.name})) for host in cluster.hosts.masters]
    dns = {"containers": [{"resources": _COREDNS}], "tolerations": [CONTROL_PLANE_TAINT.as_object()]}
    found.append(_demand("CoreDNS", dns, nodes, 1 if cluster.is_compact else 2))
    for manifest in manifests_in(phases):
        found += _demands_of(manifest, nodes)
    return found


def allocatable(cluster: Cluster, system: SystemFact) -> Amounts:
    """Returns the CPUs and the bytes of memory that the kubelet of this machine offers to pods."""
    room = {"cpu": Decimal(system.cpus), "memory": Decimal(system.memory)}
    room["memory"] -= hard_threshold(cluster, "memory.available", system.memory)
    for key in ("systemReserved", "kubeReserved"):
        reserved = cluster.kubelet.config.get(key)
        if isinstance(reserved, Mapping):
            room = {name: amount - quantity(reserved.get(name, 0)) for name, amount in room.items()}
    return {name: max(amount, Decimal(0)) for name, amount in room.items()}


def _demands_of(manifest: Mapping[str, Any], nodes: list[Node]) -> Iterator[Demand]:
    kind = manifest["kind"]
    name = manifest["metadata"].get("name", "")
    spec = manifest.get("spec") or {}
    if kind in ("Deployment", "StatefulSet"):
        yield _demand(name, spec["template"]["spec"], nodes, spec.get("replicas", 1))
    elif kind == "DaemonSet":
        yield from (_demand(name, spec["template"]["spec"], [node], 1) for node in nodes)
    elif kind == "Cluster" and manifest["apiVersion"].startswith("postgresql.cnpg.io/"):
        yield _demand(name, {"containers": [spec]}, nodes, spec.get("instances", 1))


def _demand(name: str, spec: Mapping[str, Any], nodes: list[Node], copies: int) -> Demand:
    pod = Object({"spec": spec})
    return Demand(name, requests_of(pod), frozenset(node.name for node in nodes if matches(pod, node)), copies)


def _as_node(cluster: Cluster, host: Host) -> Node:
    labels = {"kubernetes.io/hostname": host.name, "kubernetes.io/os": "linux", **host.labels}
    if host in cluster.hosts.masters:
        labels[CONTROL_PLANE_TAINT.key] = ""
        if not cluster.runs_pods(host):
            labels[EXCLUDED] = ""
    taints = [taint.as_object() for taint in cluster.taints_of(host)]
    return Node({"metadata": {"name": host.name, "labels": labels}, "spec": {"taints": taints}})
