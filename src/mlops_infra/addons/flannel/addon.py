"""The `network` phase: Flannel, applied as soon as the first master is ready. Nodes need it to become Ready."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from typing import TYPE_CHECKING, Any

from mlops_infra.addons.flannel.direct_routes import direct_routes
from mlops_infra.addons.flannel.manifest import BACKEND, patched
from mlops_infra.addons.flannel.pod_interfaces import pod_interfaces
from mlops_infra.app.guards.capability import GuardsPlans
from mlops_infra.core import API, ApiObject, Facts, Phase, Plan, Resource, Step, StepId
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.releases.addons import traits
from mlops_infra.phases.addon.capabilities import HostPort, RunsOnHosts, UsesPorts
from mlops_infra.phases.context import PhaseContext
from mlops_infra.phases.kubeadm.first_master import seed_of
from mlops_infra.phases.preflight.finding import PreflightFinding
from mlops_infra.resources import ApiObjects, ApiReady
from mlops_infra.resources.api_leaves import differences

if TYPE_CHECKING:
    from mlops_infra.app.scope import Request

__all__ = ["ADDON", "backend_findings"]

CONFIG = ApiObject("v1", "ConfigMap", "kube-flannel-cfg", "kube-flannel")


def backend_findings(cluster: Cluster, api: Facts) -> Iterator[PreflightFinding]:
    """Refuses a change from or to host-gw."""
    running = ((api.value(CONFIG) or {}).get("data") or {}).get("net-conf.json")
    if running and cluster.network.is_ours and ('"host-gw"' in running) == cluster.network.has_tunnel:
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


class Flannel(RunsOnHosts, UsesPorts, GuardsPlans):
    def parts(self, cluster: Cluster) -> tuple[str, ...]:
        return ("flannel",) * cluster.network.is_ours

    def resources(self, cluster: Cluster, context: PhaseContext) -> tuple[Resource, ...]:
        # Without an inventory: nothing removes a pod network.
        objects = patched(context.manifest("flannel"), cluster)
        daemons = tuple(one for one in objects if one["kind"] == "DaemonSet")
        return ApiObjects("Flannel", objects, compare=_differences), ApiReady("Flannel", daemons)

    def phase(self, cluster: Cluster, context: PhaseContext) -> Phase:
        needs = frozenset({StepId("control-plane", seed_of(cluster, context))})
        steps = (Step(self.name, API, self.resources(cluster, context), needs=needs),) if self.is_on(cluster) else ()
        return Phase(self.name, self.title, steps)

    def listed(self, cluster: Cluster) -> Iterable[tuple[str, str, ApiObject]]:
        return (("Flannel", version, workload) for _, version, workload in super().listed(cluster))

    def host_resources(self, phase: str, cluster: Cluster, context: PhaseContext) -> tuple[Resource, ...]:
        return (*pod_interfaces(cluster), *direct_routes(cluster)) if phase == "hosts" else ()

    def ports(self, cluster: Cluster, role: str) -> Iterable[HostPort]:
        if (
            self.is_on(cluster)
            and role != "lb"
            and (port := traits("flannel", cluster.versions.flannel)["health_port"])
        ):
            yield HostPort("health", port, "health of Flannel", must_be_free=True)

    def findings(self, cluster: Cluster, request: Request, plan: Plan, api: Facts) -> Iterable[PreflightFinding]:
        return backend_findings(cluster, api)


ADDON = Flannel(
    name="network",
    title="Pod network",
    namespace=CONFIG.namespace,
    workloads={"flannel": ApiObject("apps/v1", "DaemonSet", "kube-flannel-ds", CONFIG.namespace)},
    switch=("network.cni", "none"),
    logs={"flannel": "kube-flannel_*/*"},
    is_adoptable=True,
    is_pod_network=True,
)
