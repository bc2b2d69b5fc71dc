"""The `network` phase: Flannel, applied as soon as the first master is ready. Nodes need it to become Ready."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any

from mlops_infra.addons.flannel.manifest import BACKEND, patched
from mlops_infra.core import API, ApiObject, Facts, Phase, Step, StepId
from mlops_infra.model.cluster import Cluster
from mlops_infra.phases.context import PhaseContext
from mlops_infra.phases.kubeadm.first_master import seed_of
from mlops_infra.phases.preflight.finding import PreflightFinding
from mlops_infra.resources import ApiObjects, ApiReady
from mlops_infra.resources.api_leaves import differences

__all__ = ["backend_findings", "network_phase"]

NAME = "network"
CONFIG = ApiObject("v1", "ConfigMap", "kube-flannel-cfg", "kube-flannel")


def network_phase(cluster: Cluster, context: PhaseContext) -> Phase:
    """No step where the user installs another CNI."""
    if cluster.network.cni == "none":
        return Phase(NAME, "Pod network", ())
    # Without an inventory: nothing removes a pod network.
    objects = patched(context.manifest("flannel"), cluster)
    daemons = tuple(one for one in objects if one["kind"] == "DaemonSet")
    flannel = ApiObjects("Flannel", objects, compare=_differences), ApiReady("Flannel", daemons)
    step = Step(NAME, API, flannel, needs=frozenset({StepId("control-plane", seed_of(cluster, context))}))
    return Phase(NAME, "Pod network", (step,))


def backend_findings(cluster: Cluster, api: Facts) -> Iterator[PreflightFinding]:
    """Refuses a change from or to host-gw."""
    running = ((api.value(CONFIG) or {}).get("data") or {}).get("net-conf.json")
    if running and cluster.network.cni == "flannel" and ('"host-gw"' in running) == cluster.network.has_tunnel:
        keep = "`host-gw`" if cluster.network.has_tunnel else "`vxlan-direct`, which also avoids the tunnel"
        yield PreflightFinding(
            "",
            "refuse",
            f"the pod network of a running cluster cannot change to {cluster.network.backend}",
            "running and new pods would have different MTUs, and large packets would be lost",
            f"set `network.backend` to {keep}",
        )


def _differences(wanted: Mapping[str, Any], found: Mapping[str, Any]) -> list[str]:
    """Also the way back to `vxlan`, whose manifest has no annotation."""

    def backend(one: Mapping[str, Any]) -> str:
        meta = one.get("spec", {}).get("template", {}).get("metadata", {})
        return str(meta.get("annotations", {}).get(BACKEND, "vxlan"))

    return differences(wanted, found) or [f"backend: {backend(found)} → vxlan"] * (backend(wanted) != backend(found))
