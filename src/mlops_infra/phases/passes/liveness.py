"""Patient liveness probes for the platform's own pods, for `kubelet.protect_platform`.

While a Job fills a node's memory, all its pods stall, for a minute or more. Upstream's probes restart them for that.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from copy import deepcopy
from math import ceil
from typing import Any

from mlops_infra.core import Phase
from mlops_infra.kube.objects import WORKLOAD_KINDS
from mlops_infra.model.cluster import Cluster
from mlops_infra.phases.passes.manifests import map_manifests

__all__ = ["with_patient_liveness"]

_TIMEOUT, _STALL = 3, 75
"""The seconds that an answer may take, and those for which the probe may fail, as in our own manifests."""
_DEFAULTS = {"timeoutSeconds": 1, "periodSeconds": 10, "failureThreshold": 3}


def with_patient_liveness(phase: Phase, cluster: Cluster) -> Phase:
    return map_manifests(phase, _patient) if cluster.kubelet.protect_platform else phase


def _patient(manifest: Mapping[str, Any]) -> Mapping[str, Any]:
    if not any(map(_changes, _probes(manifest))):
        return manifest
    workload = deepcopy(manifest)
    for probe in _probes(workload):
        probe.update(_changes(probe))
    return workload


def _probes(manifest: Mapping[str, Any]) -> Iterator[dict[str, Any]]:
    if manifest["kind"] in WORKLOAD_KINDS:
        for container in manifest["spec"]["template"]["spec"]["containers"]:
            if "livenessProbe" in container:
                yield container["livenessProbe"]


def _changes(probe: Mapping[str, Any]) -> dict[str, int]:
    """Returns the settings that a probe has too low."""
    present = {**_DEFAULTS, **probe}
    # The first failure comes at once, and each further one a period later.
    least = {"timeoutSeconds": _TIMEOUT, "failureThreshold": ceil(_STALL / present["periodSeconds"]) + 1}
    return {key: value for key, value in least.items() if present[key] < value}
