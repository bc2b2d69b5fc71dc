"""The add-on `shared`: a folder for each team on the site's storage, behind the claim `mlops-shared`."""

from __future__ import annotations

from collections.abc import Callable, Iterable

from mlops_infra.addons.shared.host import hosts_phase, ready_phase
from mlops_infra.addons.shared.report import LINKS
from mlops_infra.core import API, Phase, Resource, StepId
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.hosts import Host
from mlops_infra.phases.addon.capabilities import IsMonitored, OnHost, RunsOnHosts
from mlops_infra.phases.addon.manifests import manifests
from mlops_infra.phases.addon.team_volumes import GROUP_ANNOTATION, MEMBER, NFS_CLIENT, free_released_volumes
from mlops_infra.phases.context import PhaseContext
from mlops_infra.resources import ApiObjects

__all__ = ["ADDON"]

_GROUP = {GROUP_ANNOTATION: str(MEMBER)}


class SharedFolder(RunsOnHosts, IsMonitored):
    def parts(self, cluster: Cluster) -> tuple[str, ...]:
        return ()

    def is_on(self, cluster: Cluster) -> bool:
        return cluster.ml.shared is not None

    def after(self, cluster: Cluster) -> Iterable[StepId]:
        return (StepId("access", API),)

    def resources(self, cluster: Cluster, context: PhaseContext) -> tuple[Resource, ...]:
        is_used = self.is_installed(cluster) and cluster.user_namespaces
        objects = manifests("shared/claims", cluster, links=LINKS, group=_GROUP) if is_used else ()
        before = (free_released_volumes(),)
        return (ApiObjects("shared folder", objects, inventory=self.name, before=before, parting="the files stay"),)

    def on_host(self, cluster: Cluster, host: Host) -> OnHost:
        mounts = cluster.ml.shared and cluster.ml.shared.nfs and host in cluster.pod_nodes
        return OnHost(packages=(NFS_CLIENT,) if mounts else ())

    def host_phases(self) -> Iterable[Callable[[Cluster, PhaseContext], Phase]]:
        return hosts_phase, ready_phase


ADDON = SharedFolder(name="shared", title="Shared folder", namespace="kube-system", workloads={})
