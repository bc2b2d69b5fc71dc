"""The add-on `folders`: the site's own data on hosts or on a NAS, read-only behind the claims `mlops-folder-NAME`."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterable, Iterator

from mlops_infra.addons.folders.host import hosts_phase, packages_on, ready_phase
from mlops_infra.addons.folders.report import RUN, folders_on, teams_of
from mlops_infra.core import API, Phase, Resource, StepId
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.hosts import Host
from mlops_infra.phases.addon.capabilities import IsMonitored, OnHost, RunsOnHosts
from mlops_infra.phases.addon.manifests import manifests
from mlops_infra.phases.addon.objects import Manifest, config_map
from mlops_infra.phases.addon.team_volumes import GROUP_ANNOTATION, MEMBER, free_released_volumes
from mlops_infra.phases.context import PhaseContext
from mlops_infra.pod.contract.folders import CLAIM_PREFIX, FOLDERS_MAP, LABEL_PREFIX, WORKS
from mlops_infra.resources import ApiObjects

__all__ = ["ADDON"]


class DataFolders(RunsOnHosts, IsMonitored):
    def parts(self, cluster: Cluster) -> tuple[str, ...]:
        return ()

    def is_on(self, cluster: Cluster) -> bool:
        return bool(cluster.ml.folders)

    def after(self, cluster: Cluster) -> Iterable[StepId]:
        return (StepId("access", API),)

    def resources(self, cluster: Cluster, context: PhaseContext) -> tuple[Resource, ...]:
        objects = tuple(_objects(cluster)) if self.is_installed(cluster) and cluster.user_namespaces else ()
        before = (free_released_volumes(),)
        return (ApiObjects("data folders", objects, inventory=self.name, before=before, parting="the files stay"),)

    def on_host(self, cluster: Cluster, host: Host) -> OnHost:
        return OnHost(packages=packages_on(cluster, host.name))

    def host_phases(self) -> Iterable[Callable[[Cluster, PhaseContext], Phase]]:
        return hosts_phase, ready_phase


def _objects(cluster: Cluster) -> Iterator[Manifest]:
    """The policies come first, so that no claim exists without them."""
    yield from manifests("folders/policies", cluster, prefix=CLAIM_PREFIX)
    for team in cluster.user_namespaces:
        hosts = {}
        for folder in cluster.ml.folders:
            if team not in teams_of(cluster, folder):
                continue
            hosts[folder.name] = [node.name for node in cluster.pod_nodes if folder in folders_on(cluster, node.name)]
            yield from manifests(
                "folders/claim",
                cluster,
                team=team,
                claim=CLAIM_PREFIX + folder.name,
                link=f"{RUN}/teams/{team}/{folder.name}",
                group={GROUP_ANNOTATION: str(folder.group or MEMBER)},
                works={"key": LABEL_PREFIX + folder.name, "operator": "In", "values": [WORKS]},
            )
        yield config_map(FOLDERS_MAP, team, {"json": json.dumps(hosts)})


ADDON = DataFolders(name="folders", title="Data folders", namespace="kube-system", workloads={})
