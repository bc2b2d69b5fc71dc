"""Stops runs whose GPUs are idle while somebody waits for them, and names idle runs to Prometheus."""

import logging
import time
from collections.abc import Sequence
from functools import partial

from mlops_infra.addons.queue.programs.placement import node_terms
from mlops_infra.kube.fit import is_selected
from mlops_infra.kube.giving_way import idle_seconds, in_the_way, may_be_stopped
from mlops_infra.kube.guarantees import Consumer, Shares, person_of, workload_of
from mlops_infra.kube.objects import Object
from mlops_infra.pod.common.api import Api, path_of
from mlops_infra.pod.common.metrics import escaped
from mlops_infra.pod.common.web import RequestError
from mlops_infra.pod.contract.jobs import ID
from mlops_infra.pod.contract.load import STOPPED_AS_IDLE
from mlops_infra.pod.contract.names import LAUNCH_ACCOUNT

_ALERT_SECONDS = 3600
"""When an idle run is reported on a platform that stops none."""
log = logging.getLogger("sidecar")


class IdleRuns:
    """The runs with idle GPUs. `limit` is `ml.idle_gpus` in seconds, and with 0 none is stopped."""

    def __init__(self, limit: int) -> None:
        self.limit = limit
        self.gauges: dict[str, float] = {}
        self.stopped: set[str] = set()
        """The full names of the Workloads whose Jobs were stopped."""

    def without_stopped(self, workloads: list[Object], pods: list[Object]) -> tuple[list[Object], list[Object]]:
        """Leaves out the runs that are still saving their files, so that nobody else is stopped for the same room."""
        self.stopped &= {workload.full_name for workload in workloads}
        return (
            [workload for workload in workloads if workload.full_name not in self.stopped],
            [pod for pod in pods if workload_of(pod) not in self.stopped],
        )

    def watch(self, api: Api, shares: Shares, nodes: Sequence[Object], pods: Sequence[Object]) -> bool:
        """Returns whether a run was stopped."""
        now = time.time()
        runs = [job for job in shares.all if job.state in ("guaranteed", "borrowed") and ID in job.template.labels]
        seconds = {job: idle_seconds(job, now) for job in runs if job.needs_gpus}
        reported = self.limit or _ALERT_SECONDS
        self.gauges = {_series(job): idle for job, idle in seconds.items() if idle >= reported}
        idle = [job for job in seconds if self.limit and may_be_stopped(job, self.limit, now) and not _launches(job)]
        if not idle:
            return False
        idle.sort(key=lambda job: -seconds[job])
        terminating = {workload_of(pod) for pod in pods if "deletionTimestamp" in pod.metadata}
        ending = [job for job in shares.all if not job.pods and job.source.full_name in terminating]
        before = len(self.stopped)
        for job, claimant in in_the_way(shares, nodes, idle, ending, partial(_nodes_with_volumes, api)).items():
            try:
                _stop(api, job, seconds[job], claimant)
            except RequestError as error:  # The guarantees are seen to afterwards, and must not depend on this.
                log.warning("%s was not stopped: %s", job.source.full_name, error)
            else:
                self.stopped.add(job.source.full_name)
        return len(self.stopped) > before


def _launches(job: Consumer) -> bool:
    """Whether it may start other runs. Those would be stopped with it, however busy they are."""
    return job.template.spec.get("serviceAccountName") == LAUNCH_ACCOUNT


def _nodes_with_volumes(api: Api, pod: Object, nodes: Sequence[Object]) -> list[Object]:
    """Returns the nodes on which a pod can have its volumes."""
    allowed = list(nodes)
    for terms in node_terms(api.get, pod.namespace, dict(pod.spec)):
        allowed = [node for node in allowed if is_selected(node, terms)]
    return allowed


def _series(job: Consumer) -> str:
    run = escaped(job.template.labels[ID])
    return f'mlops_run_idle_seconds{{team="{job.team}",person="{person_of(job.template)}",run="{run}"}}'


def _stop(api: Api, job: Consumer, seconds: int, claimant: Consumer) -> None:
    """Ends a Job's time. Kubernetes then ends its pods gracefully, and makes no new ones."""
    who = f"a pod of {claimant.team}" if claimant.state == "served" else person_of(claimant.template)
    minutes = max(seconds // 60, 1)
    reason = f"It was stopped because its GPUs had been idle for {minutes} min, and {who} was waiting for them."
    for owner in job.source.metadata.get("ownerReferences", ()):
        metadata = {"uid": owner["uid"], "annotations": {STOPPED_AS_IDLE: reason}}
        changes = {"metadata": metadata, "spec": {"activeDeadlineSeconds": 1}}
        api.patch(path_of(job.team, f"jobs/{owner['name']}"), changes)
    log.warning("%s: %s", job.source.full_name, reason)
