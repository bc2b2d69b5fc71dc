"""The priority class of the platform's own pods, for `kubelet.protect_platform`.

A kubelet first evicts the pods that exceed their requests, whatever their priority. It spares only the critical ones.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from copy import deepcopy
from dataclasses import replace
from functools import partial
from typing import Any

from mlops_infra.core import Phase, Resource
from mlops_infra.kube.objects import WORKLOAD_KINDS
from mlops_infra.model.cluster import Cluster
from mlops_infra.resources import ApiObjects

__all__ = ["with_priorities"]

Manifest = Mapping[str, Any]
_CLASS = "system-cluster-critical"
_MARK = "mlops-infra/protected"
"""An annotation that tells our class from one that somebody else has set."""
_REQUESTS = {"cpu": "50m", "memory": "48Mi"}
"""For MetalLB's containers, which have none: on a busy node they get no CPU, and fail their liveness probes."""


def with_priorities(phase: Phase, cluster: Cluster) -> Phase:
    """The phase with the class on every workload that has none; without the setting, it takes the class away again."""

    def applied(resource: Resource) -> Resource:
        if not isinstance(resource, ApiObjects) or not any(map(_has_no_class, resource.manifests)):
            return resource
        if cluster.kubelet.protect_platform:
            return replace(resource, manifests=tuple(map(_protected, resource.manifests)))
        return replace(resource, compare=partial(_with_removal, resource.compare))

    return phase.map_resources(applied)


def _has_no_class(manifest: Manifest) -> bool:
    is_workload = manifest["kind"] in WORKLOAD_KINDS
    return is_workload and "priorityClassName" not in manifest["spec"]["template"]["spec"]


def _protected(manifest: Manifest) -> Manifest:
    if not _has_no_class(manifest):
        return manifest
    workload = deepcopy(manifest)
    workload["metadata"].setdefault("annotations", {})[_MARK] = "true"
    pod = workload["spec"]["template"]["spec"]
    pod["priorityClassName"] = _CLASS
    for container in pod["containers"]:
        if not container.get("resources"):
            container["resources"] = {"requests": dict(_REQUESTS)}
    return workload


def _with_removal(compare: Callable[[Manifest, Manifest], list[str]], wanted: Manifest, found: Manifest) -> list[str]:
    was_protected = _MARK in (found.get("metadata", {}).get("annotations") or {})
    return compare(wanted, found) + [f"spec.template.spec.priorityClassName: {_CLASS} → (none)"] * was_protected
