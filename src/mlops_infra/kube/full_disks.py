"""Which nodes refuse a pod only because their disks are full."""

from __future__ import annotations

from collections.abc import Iterable

from mlops_infra.common.text import some_of
from mlops_infra.kube.fit import matches
from mlops_infra.kube.node import Node
from mlops_infra.kube.objects import Object
from mlops_infra.pod.contract.short_disk import SHORT_DISK

__all__ = ["why_disks_refuse", "with_room"]

_PRESSURE = "node.kubernetes.io/disk-pressure"


def with_room(node: Node) -> Node:
    """Returns a node as it is when its disks have room."""
    labels = {key: value for key, value in node.labels.items() if key != SHORT_DISK}
    taints = [taint for taint in node.spec.get("taints") or () if taint["key"] != _PRESSURE]
    metadata = {**node.metadata, "labels": labels}
    return Node({"metadata": metadata, "spec": {**node.spec, "taints": taints}, "status": node.status})


def why_disks_refuse(pod: Object, nodes: Iterable[Node]) -> str:
    """Names the nodes that the pod could use if their disks had room. It is empty if there are none."""
    names = sorted(node.name for node in nodes if not matches(pod, node) and matches(pod, with_room(node)))
    if not names:
        return ""
    return f"the disk is full on {some_of(names, 3)} (an administrator sees why with `mlops-infra doctor`)"
