"""Nodes, and the annotations by which every workstation knows why one is out of service."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from mlops_infra.kube.objects import Object

__all__ = [
    "DRAINED",
    "GPU_MEMORY",
    "GPU_PRODUCT",
    "MAINTENANCE",
    "POLICY",
    "REBOOT",
    "REMOVAL",
    "UPGRADE",
    "Node",
]

UPGRADE = "mlops-infra/upgrade"
"""Its value is the new version."""
MAINTENANCE, REBOOT, REMOVAL = "mlops-infra/maintenance", "mlops-infra/reboot", "mlops-infra/removal"
"""Their value is the time when that began, in UTC."""
POLICY = "mlops-infra/kubelet-policy"
"""Likewise, while `up` changes a policy of the kubelet's managers."""
DRAINED = "mlops-infra/drained"
GPU_PRODUCT = "nvidia.com/gpu.product"
GPU_MEMORY = "nvidia.com/gpu.memory"
"""The labels of a node with GPUs, which `up` or NVIDIA's operator sets. The memory is in MiB."""


class Node(Object):
    """A Node. It stays Ready for 40 to 50 s after its kubelet has stopped."""

    def __init__(self, raw: Mapping[str, Any]) -> None:
        super().__init__(raw)
        self.info: Mapping[str, str] = self.status.get("nodeInfo") or {}
        self.kubelet = self.info.get("kubeletVersion", "").removeprefix("v")
        self.allocatable: Mapping[str, str] = self.status.get("allocatable") or {}
        self.is_cordoned = bool(self.spec.get("unschedulable"))
        self.upgrade = self.annotations.get(UPGRADE, "")
        self.maintenance = self.annotations.get(MAINTENANCE, "")
        self.group = "masters" if "node-role.kubernetes.io/control-plane" in self.labels else "workers"
