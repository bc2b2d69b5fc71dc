"""What a team's guaranteed GPUs leave for an endpoint that wakes. Its guaranteed runs keep theirs."""

from __future__ import annotations

import json
from collections.abc import Container
from dataclasses import dataclass

from mlops_infra.common.json_types import Json
from mlops_infra.pod.common.api import Api
from mlops_infra.pod.routing.situation import Situation, gpus_of

_QUEUED = "kueue.x-k8s.io/podset"
_JOB_UID = "batch.kubernetes.io/controller-uid"


@dataclass(frozen=True)
class Guarantee:
    """A team's GPUs of one resource. `borrowers` are the uids of the Jobs that they do not cover."""

    resource: str
    gpus: int
    borrowers: frozenset[str]

    @classmethod
    def read(cls, api: Api, resource: str) -> Guarantee | None:
        """Returns None outside the teams, and for GPUs that are not guaranteed. Raises RequestError."""
        quota = api("GET", "resourcequotas/guaranteed-gpus")
        if quota is None or f"requests.{resource}" not in quota["spec"]["hard"]:
            return None
        board = api("GET", "configmaps/mlops-queue", namespace="kueue-system")
        queue = json.loads(board["data"]["json"])["queue"] if board else ()
        borrowers = frozenset(entry["job"] for entry in queue if entry["state"] == "borrowed")
        return cls(resource, int(quota["spec"]["hard"][f"requests.{resource}"]), borrowers)

    def served(self, situation: Situation) -> int:
        """Returns the GPUs of the pods outside the queue that stay, and of the replicas that are to come."""
        pods = [pod for pod in situation.pods if not _is_queued(pod) and not situation.is_ending(pod)]
        gpus = sum(map(self.gpus_of, pods))
        for deployment in situation.deployments.values():
            missing = deployment["spec"]["replicas"] - len(situation.pods_of(deployment))
            gpus += max(missing, 0) * self.gpus_of(deployment["spec"]["template"])
        return gpus

    def ending(self, situation: Situation) -> int:
        """Returns those of replicas that end. The quota still counts them."""
        return sum(self.gpus_of(pod) for pod in situation.pods if not _is_queued(pod) and situation.is_ending(pod))

    def of_runs(self, situation: Situation, former_borrowers: Container[str]) -> int:
        """Returns those of the guaranteed runs. One that the queue has not published yet counts as such."""
        pods = [pod for pod in situation.pods if _is_queued(pod) and not situation.is_ending(pod)]
        jobs = [(pod["metadata"]["labels"].get(_JOB_UID), self.gpus_of(pod)) for pod in pods]
        return sum(gpus for job, gpus in jobs if job not in self.borrowers and job not in former_borrowers)

    def gpus_of(self, pod: Json) -> int:
        return gpus_of(pod).get(self.resource, 0)


def _is_queued(pod: Json) -> bool:
    return _QUEUED in pod["metadata"].get("labels", {})
