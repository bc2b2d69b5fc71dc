"""The add-on `queue`: Jobs of operators and teams start when all their pods fit, in the order of fair shares."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import TYPE_CHECKING, Any

from mlops_infra.addons.gpu.host import resource_of
from mlops_infra.addons.queue.kueue import KUEUE, QUOTA, WORKLOADS, guaranteed_resource, kueue_objects
from mlops_infra.addons.queue.stuck import JobsWithoutRequests, StuckJobs
from mlops_infra.app.guards.capability import GuardsPlans
from mlops_infra.core import Facts, Plan, Probe, Resource
from mlops_infra.kube.fit import holds
from mlops_infra.kube.objects import Object, quantity
from mlops_infra.kube.probes import NODES
from mlops_infra.model.cluster import Cluster
from mlops_infra.phases.addon.capabilities import IsMonitored
from mlops_infra.phases.addon.manifests import manifests
from mlops_infra.phases.addon.shared import addon_resources, until_accepted
from mlops_infra.phases.context import PhaseContext
from mlops_infra.phases.preflight.finding import PreflightFinding
from mlops_infra.resources import ApiObjects

if TYPE_CHECKING:
    from mlops_infra.app.scope import Request

__all__ = ["ADDON"]


class Queue(GuardsPlans, IsMonitored):
    def parts(self, cluster: Cluster) -> tuple[str, ...]:
        return ("queue",) * cluster.ml.queue

    def resources(self, cluster: Cluster, context: PhaseContext) -> tuple[Resource, ...]:
        """Kueue and the queues, which are made when it runs, and deleted while it still does."""
        is_on = self.is_installed(cluster)
        kueue = addon_resources("Kueue", kueue_objects(cluster, context) if is_on else (), inventory=self.name)
        if not is_on:
            return ApiObjects("queues", (), inventory="queues", parting="Jobs that wait stay suspended"), *kueue
        queues = manifests("queue/queues", cluster, quota=QUOTA)
        queues += manifests("queue/teams", cluster, gpu=guaranteed_resource(cluster)) if cluster.teams else ()
        applied = ApiObjects("queues", queues, inventory="queues", before=(until_accepted(queues[1]),))
        return JobsWithoutRequests(), *kueue, applied, StuckJobs()

    def plan_probes(self, cluster: Cluster) -> Iterable[Probe[Any]]:
        return (NODES,) if cluster.teams else ()

    def findings(self, cluster: Cluster, request: Request, plan: Plan, api: Facts) -> Iterable[PreflightFinding]:
        yield from _busy_queues(plan, api) if self.is_on(cluster) else ()
        gpu, promised = guaranteed_resource(cluster), sum(team.gpus for team in cluster.teams)
        nodes = map(Object, api.value(NODES) or ()) if promised else ()
        counts = {node.name: quantity(node.status.get("capacity", {}).get(gpu, 0)) for node in nodes}
        is_known = all(counts.get(host.name) for host in cluster.nodes if host.gpu and resource_of(host) == gpu)
        if is_known and promised > (present := sum(counts.values())):
            brief = f"the teams are guaranteed {promised} GPUs, and the nodes have {present}"
            yield PreflightFinding("", "warn", brief, "", "lower `gpus` in `teams`")


def _busy_queues(plan: Plan, api: Facts) -> Iterator[PreflightFinding]:
    """Refuses to delete the queue of a namespace whose Jobs run."""
    deleted = (title for step in plan.steps for change in step.changes for title in change.deletes)
    for name in (title.split()[1] for title in deleted if title.startswith("ClusterQueue ")):
        workloads, brief = api.value(WORKLOADS), f"{name} would leave the queue"
        if workloads is None:
            yield PreflightFinding("", "refuse", f"{brief}, and its Jobs cannot be read", "", "mlops-infra doctor")
        elif any(
            one.namespace == name and holds(one, "Admitted") and not holds(one, "Finished")
            for one in map(Object, workloads)
        ):
            remedy = f"wait until they have ended, or stop them: kubectl -n {name} delete jobs --all"
            yield PreflightFinding(
                "", "refuse", f"{brief} while its Jobs run", "Kueue would never free their GPUs", remedy
            )


ADDON = Queue(
    name="queue",
    title="Queue for Jobs",
    namespace=KUEUE.namespace,
    workloads={"kueue": KUEUE},
    switch=("ml.queue", "false"),
    logs={"kueue": f"{KUEUE.namespace}_*/*"},
)
