"""Gives teams their guaranteed GPUs back."""

import logging
import time
from collections.abc import Sequence

from mlops_infra.addons.queue.programs.placement import KUEUE
from mlops_infra.common.json_types import Json
from mlops_infra.kube.guarantees import Consumer, Shares
from mlops_infra.kube.objects import Object
from mlops_infra.pod.common.api import Api

_START_TIMEOUT, _PAUSE = 180, 1800
"""Who has not started within the first number of seconds lacks something else, such as a volume. It then stops nobody
until the second has passed."""
log = logging.getLogger("sidecar")


class Teams:
    def __init__(self, settings: Json) -> None:
        self.settings = settings
        self.claims: dict[str, float] = {}
        """When room was first made for each Job or pod that still waits for it."""

    def reclaim(self, api: Api, shares: Shares, nodes: Sequence[Object]) -> list[Consumer]:
        """Returns those for whom room is made."""
        now = time.monotonic()
        waiting = {consumer.uid for consumer in shares.all if consumer.state == "waiting" or consumer.without_room}
        given_up = {uid: at for uid, at in self.claims.items() if uid in waiting and _START_TIMEOUT < now - at < _PAUSE}
        found = shares.reclaims(nodes, given_up)
        # First, or Kueue would give the freed GPUs to the next borrower.
        self.set_quotas(api, shares, may_borrow=not found)
        for claimant, jobs in found.items():
            for job in jobs:
                preempt(api, job, claimant)
        recent = {uid: at for uid, at in self.claims.items() if now - at <= _START_TIMEOUT}
        self.claims = given_up | {claimant.uid: recent.get(claimant.uid, now) for claimant in found}
        return list(found)

    def set_quotas(self, api: Api, shares: Shares, *, may_borrow: bool) -> None:
        """Sets the GPUs in the Cohort of each namespace, whose quota `up` leaves alone."""
        present = {cohort["metadata"]["name"]: cohort["spec"] for cohort in api.items(f"{KUEUE}/cohorts")}
        for team in self.settings["weights"]:
            quota = {"name": shares.gpu, "nominalQuota": str(shares.for_jobs()[team])}
            if not may_borrow:
                quota["borrowingLimit"] = "0"
            flavor = {"name": "mlops-infra", "resources": [quota]}
            groups = [{"coveredResources": [shares.gpu], "flavors": [flavor]}]
            name = f"team-{team}"
            if name in present and present[name].get("resourceGroups") != groups:
                api.patch(f"{KUEUE}/cohorts/{name}", {"spec": {"resourceGroups": groups}})


def preempt(api: Api, job: Consumer, claimant: Consumer) -> None:
    """Sets the condition of Kueue's own preemption. Kueue then suspends the Job, which keeps its place in the queue."""
    workload, message = job.source, f"it was preempted to return borrowed GPUs to the team {claimant.team}"
    evicted = {"type": "Evicted", "status": "True", "reason": "Preempted", "message": message}
    evicted["lastTransitionTime"] = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
    changes = {
        "metadata": {"resourceVersion": workload.metadata["resourceVersion"]},
        "status": {"conditions": list({**workload.conditions, "Evicted": evicted}.values())},
    }
    api.patch(f"{KUEUE}/namespaces/{workload.namespace}/workloads/{workload.name}/status", changes)
    log.warning("%s: %s", workload.full_name, message)
