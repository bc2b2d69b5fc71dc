"""Gives teams their guaranteed GPUs back, and publishes what every team may know about the queue."""

import json
import logging
import time
from itertools import islice

from kube import Api, Object
from placement import KUEUE

from mlops_infra.kube.fit import used_on_nodes
from mlops_infra.kube.guarantees import Consumer, Shares, person_of
from mlops_infra.kube.objects import Object as View

CONFIG_MAPS = "/api/v1/namespaces/kueue-system/configmaps"
_JOB = "kueue.x-k8s.io/job-uid"
_PATIENCE, _PAUSE = 180, 1800
"""Seconds. Who has not started by then lacks something else, such as a volume, and stops nobody for a while."""
log = logging.getLogger("sidecar")


def publish(api: Api, name: str, stored: Object | None, content: Object) -> None:
    """Replaces the ConfigMap `stored`. That fails if another replica has changed it meanwhile."""
    data = {"json": json.dumps(content, default=str, separators=(",", ":"), sort_keys=True)}
    if stored is None:
        api.call("POST", CONFIG_MAPS, {"metadata": {"name": name}, "data": data})
    elif stored.get("data") != data:
        api.call("PUT", f"{CONFIG_MAPS}/{name}", stored | {"data": data})


class Teams:
    def __init__(self, settings: Object) -> None:
        self.settings = settings
        self.claims: dict[str, float] = {}
        """When room was first made for each Job or pod that still waits for it."""

    def watch(self, api: Api, workloads: list[View], pods: list[View]) -> None:
        shares = Shares(self.settings["gpu"], self.settings["guarantees"], workloads, pods)
        due = self.reclaim(api, shares) if shares.guarantees else []
        running = shares.with_gpus("served", "guaranteed", "borrowed")
        # A ConfigMap holds 1 MiB.
        listed = (*running, *islice(shares.next_in_line(self.settings["weights"]), 1000))
        queue = [
            {"team": one.team, "person": person_of(one.template), "gpus": one.gpus, "state": one.state}
            | {"job": one.source.labels.get(_JOB, "")}
            for one in listed
        ]
        board = {"guarantees": shares.guarantees, "queue": queue, "used": used_on_nodes(pods)}
        board["due"] = [one.source.labels.get(_JOB, "") for one in due]
        publish(api, "mlops-queue", api.get(f"{CONFIG_MAPS}/mlops-queue"), board)

    def reclaim(self, api: Api, shares: Shares) -> list[Consumer]:
        """Returns those for whom room is made."""
        now, waiting = time.monotonic(), {one.uid for one in shares.all if one.state == "waiting" or one.without_room}
        given_up = {uid: at for uid, at in self.claims.items() if uid in waiting and _PATIENCE < now - at < _PAUSE}
        found = shares.reclaims(map(View, api.items("/api/v1/nodes")), given_up)
        # First, or Kueue would give the freed GPUs to the next borrower.
        self.set_quotas(api, shares, may_borrow=not found)
        for claimant, jobs in found.items():
            for job in jobs:
                preempt(api, job, claimant)
        recent = {uid: at for uid, at in self.claims.items() if now - at <= _PATIENCE}
        self.claims = given_up | {one.uid: recent.get(one.uid, now) for one in found}
        return list(found)

    def set_quotas(self, api: Api, shares: Shares, *, may_borrow: bool) -> None:
        """Each namespace has a Cohort of its own, whose quota `up` leaves alone."""
        present = {one["metadata"]["name"]: one["spec"] for one in api.items(f"{KUEUE}/cohorts")}
        for team in self.settings["weights"]:
            quota = {"name": shares.gpu, "nominalQuota": str(shares.for_jobs()[team])}
            flavor = {"name": "mlops-infra", "resources": [quota if may_borrow else quota | {"borrowingLimit": "0"}]}
            groups = [{"coveredResources": [shares.gpu], "flavors": [flavor]}]
            if (name := f"team-{team}") in present and present[name].get("resourceGroups") != groups:
                api.patch(f"{KUEUE}/cohorts/{name}", {"spec": {"resourceGroups": groups}})


def preempt(api: Api, job: Consumer, claimant: Consumer) -> None:
    """Sets the condition of Kueue's own preemption. Kueue then suspends the Job, which keeps its place in the queue."""
    workload, message = job.source, f"it was preempted to return borrowed GPUs to the team {claimant.team}"
    evicted = {"type": "Evicted", "status": "True", "reason": "Preempted", "message": message}
    evicted["lastTransitionTime"] = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
    changes = {
        "metadata": {"resourceVersion": workload.metadata["resourceVersion"]},
        "status": {"conditions": list((workload.conditions | {"Evicted": evicted}).values())},
    }
    api.patch(f"{KUEUE}/namespaces/{workload.namespace}/workloads/{workload.name}/status", changes)
    log.warning("%s: %s", workload.full_name, message)
