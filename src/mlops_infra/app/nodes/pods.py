"""Pods that a drain deletes or interrupts."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping
from typing import Any

from mlops_infra.doctor.evidence.objects import workload_of

__all__ = ["bare_pods", "single_pod_workloads"]


def bare_pods(pods: Iterable[Mapping[str, Any]]) -> tuple[str, ...]:
    """Pods that no controller starts again. Those of static manifests belong to their Node."""
    return tuple(_name(pod) for pod in pods if not _owner(pod) and _runs(pod))


def single_pod_workloads(pods: Iterable[Mapping[str, Any]]) -> tuple[str, ...]:
    """Deployments and StatefulSets with one pod: they are away while it moves."""
    movable = [pod for pod in pods if _runs(pod) and _owner(pod).get("kind") in ("ReplicaSet", "StatefulSet")]
    count = Counter(_owner(pod)["uid"] for pod in movable)
    alone = (pod for pod in movable if count[_owner(pod)["uid"]] == 1)
    return tuple(sorted(f"{pod['metadata']['namespace']}/{workload_of(pod).split()[-1]}" for pod in alone))


def _owner(pod: Mapping[str, Any]) -> Mapping[str, Any]:
    owners: list[Mapping[str, Any]] = pod["metadata"].get("ownerReferences") or [{}]
    return owners[0]


def _runs(pod: Mapping[str, Any]) -> bool:
    return pod.get("status", {}).get("phase") in ("Pending", "Running")


def _name(pod: Mapping[str, Any]) -> str:
    return f"{pod['metadata']['namespace']}/{pod['metadata']['name']}"
