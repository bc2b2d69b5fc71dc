"""Moves the only replica of an endpoint off a cordoned node, while the endpoint keeps answering."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

from mlops_infra.app.outage.endpoints import SingleReplica, replicas_beside, start_seconds
from mlops_infra.app.outage.leaving import Leaving
from mlops_infra.app.outage.workloads import wait_while, why_no_pod
from mlops_infra.core import Facts, Operation, Phase, Step
from mlops_infra.errors import InfraError
from mlops_infra.kube.pod import Pod, Workload
from mlops_infra.kube.probes import WORKLOADS, pods_in
from mlops_infra.operations.replica_move import ReplicaMove

__all__ = ["Move", "NotMovedError"]

_WAIT_FOR_ROOM = 300
"""Seconds. A run on borrowed GPUs returns them sooner."""
_MOST_RESTARTS = 3
_PAUSE = 3


class NotMovedError(InfraError):
    """The new replica has got no node, or has not become ready."""


@dataclass(frozen=True, slots=True)
class Move:
    """The phases and the waits for one replica."""

    leaving: Leaving
    single: SingleReplica
    note: Callable[[str], None]

    def start(self) -> list[Phase]:
        """Returns no phase if another replica is starting already."""
        if replicas_beside(self.single.pod, self.leaving.now.pods, self.leaving.names):
            return []
        return self._phases(ReplicaMove.start)

    def undo(self) -> list[Phase]:
        return self._phases(ReplicaMove.undo)

    def wait_for_new_replica(self) -> None:
        """Raises NotMovedError."""
        if why := self._wait(self._why_unplaced, _WAIT_FOR_ROOM):
            raise self._error(f"has no node after {_WAIT_FOR_ROOM} s", why)
        limit = start_seconds(self.leaving.now, self.single.pod)
        if why := self._wait(self._why_unready, limit):
            raise self._error(f"is not ready after {limit} s", why)

    def wait_for_old_replica(self) -> None:
        """Waits for its end, because the next endpoint may need its share of the quota."""
        old = self.single.pod

        def why_present(api: Facts) -> str:
            if any(pod.full_name == old.full_name for pod in pods_in(api)):
                return "the old replica answers its last requests"
            return ""

        self._wait(why_present, old.grace_seconds)

    def _why_unplaced(self, api: Facts) -> str:
        deployment = self._deployment(api)
        new = self._new_replicas(api)
        if deployment is None or any(pod.node for pod in new):
            return ""
        return new[0].why_not_ready if new else why_no_pod(deployment)

    def _why_unready(self, api: Facts) -> str:
        deployment = self._deployment(api)
        new = self._new_replicas(api)
        if deployment is None or any(pod.is_ready for pod in new):
            return ""
        if not new:
            return why_no_pod(deployment)
        why = f"{new[0].name} is starting ({new[0].why_not_ready})"
        if any(status["restartCount"] >= _MOST_RESTARTS for status in new[0].status.get("containerStatuses", ())):
            raise self._error("keeps failing", why)
        return why

    def _new_replicas(self, api: Facts) -> list[Pod]:
        return replicas_beside(self.single.pod, pods_in(api), self.leaving.names)

    def _deployment(self, api: Facts) -> Workload | None:
        """Returns None if the endpoint was stopped meanwhile."""
        deployments = map(Workload, api.value(WORKLOADS["Deployment"]) or ())
        return next((one for one in deployments if one.full_name == self.single.pod.workload and one.wanted), None)

    def _wait(self, why: Callable[[Facts], str], seconds: int) -> str:
        start = f"moving the endpoint {self.single.endpoint}"
        return wait_while(self.leaving, why, seconds, _PAUSE, lambda text: self.note(f"{start}: {text}"))

    def _error(self, what: str, details: str) -> NotMovedError:
        pod = self.single.pod
        return NotMovedError(
            f"the new replica of the endpoint {self.single.endpoint} {what}",
            host=pod.node,
            details=details,
            remedy=f"kubectl -n {pod.namespace} get events   To accept the endpoint's outage, add --allow-pod-loss.",
        )

    def _phases(self, operation_of: Callable[[ReplicaMove], Operation]) -> list[Phase]:
        master = self.leaving.now.drainer(self.leaving.hosts[0])
        operation = operation_of(ReplicaMove(self.single.deployment, self.single.pod, master.own_api_server))
        name = f"{self.single.pod.node}-endpoint"
        return [Phase(name, f"The endpoint {self.single.endpoint}", (Step(name, master.name, (), (operation,)),))]
