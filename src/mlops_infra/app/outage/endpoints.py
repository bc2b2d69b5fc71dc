"""What a drain does to the endpoints of `mlops serve`: which have their only replica there, and whether it can move."""

from __future__ import annotations

from collections.abc import Collection, Iterable
from dataclasses import dataclass

from mlops_infra.app.outage.situation import Situation
from mlops_infra.kube.placement import Stranded, stranded
from mlops_infra.kube.pod import Pod, Workload
from mlops_infra.kube.quota import exceeded_quota
from mlops_infra.model.sections.units import seconds_of
from mlops_infra.pod.contract.endpoints import ENDPOINT
from mlops_infra.pod.contract.sleep import ALL_MODELS, ROUTER

__all__ = ["SingleReplica", "endpoint_of", "replicas_beside", "single_replicas", "start_seconds"]


@dataclass(frozen=True, slots=True)
class SingleReplica:
    """The only replica of an endpoint. `obstacle` says why no other one can start before it ends."""

    pod: Pod
    deployment: Workload
    obstacle: str

    @property
    def endpoint(self) -> str:
        return endpoint_of(self.pod)

    @property
    def outage(self) -> str:
        return f"the endpoint {self.endpoint} will not answer until its only replica has restarted: {self.obstacle}"


def endpoint_of(pod: Pod) -> str:
    """Returns NAMESPACE/NAME for a replica or a router, and nothing for a canary or any other pod."""
    if pod.kind == "Deployment" and pod.owner == ROUTER:
        return f"{pod.namespace}/{ALL_MODELS}"
    name = pod.labels.get(ENDPOINT)
    if name and pod.kind == "Deployment" and pod.owner == f"serve-{name}":
        return f"{pod.namespace}/{name}"
    return ""


def replicas_beside(replica: Pod, pods: Iterable[Pod], nodes: Collection[str]) -> list[Pod]:
    """Returns the replicas of the same endpoint that are not on these nodes, also those that have no node yet."""
    same = (pod for pod in pods if endpoint_of(pod) == endpoint_of(replica))
    return [pod for pod in same if pod.node not in nodes and not pod.is_terminating and not pod.has_ended]


def start_seconds(now: Situation, replica: Pod) -> int:
    """Returns how long a replica may take to start. Its Deployment's deadline includes --start-timeout."""
    deployment = now.workloads.get((replica.kind, replica.workload))
    deadline = deployment.spec.get("progressDeadlineSeconds", 0) if deployment else 0
    return max(int(deadline), seconds_of(now.cluster.timeouts.drain))


def single_replicas(now: Situation, nodes: Collection[str], released: Collection[str] = ()) -> list[SingleReplica]:
    """Returns those on these nodes. `released` are the endpoints with a release that the drain does not wait for."""
    deployments = {}
    for pod in now.pods:
        if pod.node not in nodes or not endpoint_of(pod) or not pod.is_ready or pod.is_terminating:
            continue
        deployment = now.workloads.get((pod.kind, pod.workload))
        if deployment and deployment.wanted == 1:
            deployments[pod] = deployment
    # A rollback or an interrupted drain may have started the next replica already.
    unplaced = [pod for pod in deployments if not any(other.node for other in replicas_beside(pod, now.pods, nodes))]
    without_node = stranded(unplaced, now.usable_nodes(nodes), now.pods)

    def obstacle_of(pod: Pod) -> str:
        if endpoint_of(pod) in released:
            return "a release is in progress, and --evict-jobs does not wait for it"
        if without_node.get(pod) is Stranded.ROOM:
            return "no other node has room for a second one"
        if pod in without_node:
            return "no other node can run it"
        if pod in unplaced and (quota := exceeded_quota(pod, now.quotas)):
            return f"the quota {quota} has no room for a second one"
        return ""

    return [SingleReplica(pod, deployment, obstacle_of(pod)) for pod, deployment in deployments.items()]
