"""Pods, their workloads and disruption budgets, and what they request."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from decimal import Decimal
from typing import Any

from mlops_infra.kube.node import Node
from mlops_infra.kube.objects import Object, quantity, selects

__all__ = ["Budget", "Pod", "Workload", "demand"]


class Pod(Object):
    """A pod. `kind` and `owner` name what starts it again, such as Deployment and web; empty if nothing does."""

    def __init__(self, raw: Mapping[str, Any]) -> None:
        super().__init__(raw)
        owner, *_ = self.metadata.get("ownerReferences") or ({"kind": "", "name": ""},)
        # So a Deployment names its ReplicaSets.
        self.owner: str = owner["name"].removesuffix(f"-{self.labels.get('pod-template-hash')}")
        self.kind: str = owner["kind"] if self.owner == owner["name"] else "Deployment"
        self.workload = f"{self.namespace}/{self.owner or self.name}"
        self.node: str = self.spec.get("nodeName", "")
        # Static pods belong to their Node.
        self.is_movable = self.kind not in ("DaemonSet", "Node")
        # Whatever runs to its end: also a PyTorchJob, or a step of a pipeline.
        self.is_job = bool(self.kind) and self.spec.get("restartPolicy", "Always") != "Always"
        self.has_ended = self.status.get("phase") in ("Succeeded", "Failed")
        self.is_terminating = "deletionTimestamp" in self.metadata
        self.grace_seconds = int(self.spec.get("terminationGracePeriodSeconds") or 0)
        volumes = self.spec.get("volumes") or ()
        self.has_empty_dir = any("emptyDir" in one for one in volumes)
        claimed = (one["persistentVolumeClaim"] for one in volumes if "persistentVolumeClaim" in one)
        self.claims = {f"{self.namespace}/{one['claimName']}" for one in claimed}

    @property
    def why_not_ready(self) -> str:
        states = (one.get("state", {}).get("waiting") for one in self.status.get("containerStatuses") or ())
        waiting: Mapping[str, str] = next(filter(None, states), {})
        return str(self.conditions.get("PodScheduled", {}).get("message") or waiting.get("reason") or "not ready")

    @property
    def requested(self) -> set[str]:
        """The names of the resources that it requests."""
        return {name for one in self.spec.get("containers") or () for name in _requests(one)}

    def requests(self, resource: str) -> Decimal:
        def of(key: str) -> list[Decimal]:
            return [quantity(_requests(one).get(resource, 0)) for one in self.spec.get(key) or ()]

        return max([sum(of("containers"), Decimal(0)), *of("initContainers")])


class Budget(Object):
    """A PodDisruptionBudget. `allowed`: how many evictions it allows now."""

    def __init__(self, raw: Mapping[str, Any]) -> None:
        super().__init__(raw)
        keys = ("disruptionsAllowed", "expectedPods", "currentHealthy", "desiredHealthy")
        self.allowed, self.expected, self.healthy, self.desired = (int(self.status.get(key, 0)) for key in keys)

    def covers(self, pod: Pod) -> bool:
        return pod.namespace == self.namespace and selects(self.spec.get("selector"), pod.labels)


class Workload(Object):
    """A Deployment or a StatefulSet."""

    def __init__(self, raw: Mapping[str, Any]) -> None:
        super().__init__(raw)
        self.wanted, self.ready = int(self.spec.get("replicas", 1)), int(self.status.get("readyReplicas") or 0)


def _requests(container: Mapping[str, Any]) -> Mapping[str, str]:
    return (container.get("resources") or {}).get("requests") or {}


def demand(
    nodes: Iterable[Node], pods: Iterable[Pod], places: Collection[str]
) -> dict[str, tuple[Decimal, list[Decimal]]]:
    """For `cpu` and `memory`: what the movable pods on the nodes named in `places` request, and the capacity of each of
    these nodes, the largest first."""
    there = [node for node in nodes if node.name in places]
    movable = [pod for pod in pods if pod.node in places and pod.is_movable and not pod.has_ended]
    return {
        resource: (
            sum((pod.requests(resource) for pod in movable), Decimal(0)),
            sorted((quantity(node.allocatable.get(resource, 0)) for node in there), reverse=True),
        )
        for resource in ("cpu", "memory")
    }
