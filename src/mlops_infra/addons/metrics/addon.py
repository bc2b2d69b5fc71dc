"""The add-on `metrics`: metrics-server, for `kubectl top` and horizontal autoscaling.

It queries the kubelets and verifies their serving certificates with the cluster's CA, which signs them after the
approver has checked them. Only in an adopted cluster they do not have such certificates.
"""

from __future__ import annotations

from collections.abc import Iterable

from mlops_infra.core import ApiObject, Resource
from mlops_infra.model.cluster import Cluster
from mlops_infra.phases.addon.capabilities import Reports, UsesPorts
from mlops_infra.phases.addon.manifests import manifests
from mlops_infra.phases.addon.objects import Manifest
from mlops_infra.phases.addon.shared import addon_resources
from mlops_infra.phases.context import PhaseContext
from mlops_infra.phases.preflight.ports import KUBELET_PORT

__all__ = ["ADDON", "metrics_objects"]


def metrics_objects(cluster: Cluster) -> tuple[Manifest, ...]:
    return manifests("metrics/metrics-server", cluster)


class Metrics(UsesPorts, Reports):
    def parts(self, cluster: Cluster) -> tuple[str, ...]:
        return ("metrics",) * cluster.metrics.enabled

    def resources(self, cluster: Cluster, context: PhaseContext) -> tuple[Resource, ...]:
        objects = metrics_objects(cluster) if self.is_installed(cluster) else ()
        return addon_resources("metrics-server", objects, inventory=self.name)

    def scraped_ports(self, cluster: Cluster, role: str) -> Iterable[int]:
        return () if role == "lb" else (KUBELET_PORT,)

    def self_checked(self, cluster: Cluster) -> Iterable[str]:
        return ["kube-system/metrics-server"] * self.is_on(cluster)


ADDON = Metrics(
    name="metrics",
    title="Metrics API",
    namespace="kube-system",
    workloads={"metrics_server": ApiObject("apps/v1", "Deployment", "metrics-server", "kube-system")},
    switch=("metrics.enabled", "false"),
    logs={"metrics-server": "kube-system_metrics-server*/*"},
)
