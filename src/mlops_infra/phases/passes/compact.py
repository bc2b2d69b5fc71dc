"""Smaller CPU requests for the platform's own pods, for `compact`."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from copy import deepcopy
from math import ceil
from typing import Any

from mlops_infra.core import Phase
from mlops_infra.kube.objects import WORKLOAD_KINDS, quantity
from mlops_infra.kube.sizes import COMPACT_SHARE
from mlops_infra.model.cluster import Cluster
from mlops_infra.phases.passes.manifests import map_manifests

__all__ = ["with_compact_requests"]


def with_compact_requests(phase: Phase, cluster: Cluster) -> Phase:
    """Returns the phase with lower CPU requests if the platform is compact. Memory cannot be shared, and stays."""

    return map_manifests(phase, _compacted) if cluster.is_compact else phase


def _compacted(manifest: Mapping[str, Any]) -> Mapping[str, Any]:
    if not any(_requests_with_cpu(manifest)):
        return manifest
    workload = deepcopy(manifest)
    # Containers that share their requests through a YAML anchor must not be lowered twice.
    lowered = [(requests, quantity(requests["cpu"]) * COMPACT_SHARE) for requests in _requests_with_cpu(workload)]
    for requests, cpus in lowered:
        requests["cpu"] = f"{ceil(cpus * 1000)}m"
    return workload


def _requests_with_cpu(manifest: Mapping[str, Any]) -> Iterator[dict[str, Any]]:
    sized = []
    if manifest["kind"] in WORKLOAD_KINDS:
        pod = manifest["spec"]["template"]["spec"]
        sized = [*pod.get("initContainers", ()), *pod["containers"]]
    elif manifest["kind"] == "Cluster":
        # CloudNativePG gives these requests to its pods and Jobs.
        sized = [manifest["spec"]]
    for one in sized:
        requests = (one.get("resources") or {}).get("requests") or {}
        if "cpu" in requests:
            yield requests
