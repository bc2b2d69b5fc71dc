"""The add-on `queue`: Jobs of the operators' namespaces start when all their pods fit, in the order of fair shares."""

from __future__ import annotations

from mlops_infra.addons.capabilities import IsMonitored
from mlops_infra.addons.queue.kueue import KUEUE, QUOTA, kueue_objects
from mlops_infra.addons.queue.stuck import JobsWithoutRequests, StuckJobs
from mlops_infra.core import Resource
from mlops_infra.model.cluster import Cluster
from mlops_infra.phases.addon.manifests import manifests
from mlops_infra.phases.addon.shared import addon_resources, until_accepted
from mlops_infra.phases.context import PhaseContext
from mlops_infra.resources import ApiObjects

__all__ = ["ADDON"]


class Queue(IsMonitored):
    def parts(self, cluster: Cluster) -> tuple[str, ...]:
        return ("queue",) * cluster.ml.queue

    def resources(self, cluster: Cluster, context: PhaseContext) -> tuple[Resource, ...]:
        """Kueue and the queues, which are made when it runs, and deleted while it still does."""
        is_on = self.is_installed(cluster)
        kueue = addon_resources("Kueue", kueue_objects(cluster, context) if is_on else (), inventory=self.name)
        if not is_on:
            return ApiObjects("queues", (), inventory="queues", parting="Jobs that wait stay suspended"), *kueue
        queues = manifests("queue/queues", cluster, quota=QUOTA)
        applied = ApiObjects("queues", queues, inventory="queues", before=(until_accepted(queues[1]),))
        return JobsWithoutRequests(), *kueue, applied, StuckJobs()


ADDON = Queue(
    name="queue",
    title="Queue for Jobs",
    namespace=KUEUE.namespace,
    workloads={"kueue": KUEUE},
    switch=("ml.queue", "false"),
    logs={"kueue": f"{KUEUE.namespace}_*/*"},
)
