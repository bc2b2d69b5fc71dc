"""The runs of `mlops` as a drain sees them: whose they are, and which of them only wait for others."""

from __future__ import annotations

import json
import math
import time
from collections.abc import Collection, Sequence
from datetime import datetime

from mlops_infra.common.durations import span_text
from mlops_infra.core import ApiList, Facts
from mlops_infra.kube.fit import holds
from mlops_infra.kube.objects import Object
from mlops_infra.kube.pod import Pod
from mlops_infra.pod.contract.endpoints import ENDPOINT, is_held
from mlops_infra.pod.contract.jobs import ID, PARENT, STARTS
from mlops_infra.pod.contract.names import ABOUT, LAUNCH_ACCOUNT

__all__ = ["RUN_JOBS", "Runs", "is_chain", "is_launcher"]

RUN_JOBS = ApiList("jobs", ID, api_version="batch/v1")
_USUAL_WAIT = 60
"""The seconds in which a new run gets a node if there is room."""


def is_launcher(pod: Pod) -> bool:
    """Whether this is the pod of a sweep or a schedule. It only starts runs, and its successor finds them again."""
    return STARTS in pod.labels or _kind_of(pod) == "sweep"


def is_chain(pod: Pod) -> bool:
    """Whether this is the pod of a run that may start other runs."""
    return _kind_of(pod) == "run" and pod.spec.get("serviceAccountName") == LAUNCH_ACCOUNT


class Runs:
    """The unfinished runs in an answer to RUN_JOBS. `pods` are all pods that have not ended."""

    def __init__(self, api: Facts, pods: Sequence[Pod]) -> None:
        jobs = map(Object, api.value(RUN_JOBS) or ())
        self._jobs = {job.full_name: job for job in jobs if not holds(job, "Complete") and not holds(job, "Failed")}
        self._pods = pods

    def is_waited_for(self, pod: Pod) -> bool:
        """Whether a drain lets this pod finish. It must not if the pod may itself be waiting for the cordoned node."""
        if not pod.is_job or is_launcher(pod) or self.is_held_release(pod):
            return False
        return not (is_chain(pod) and any(map(self._lacks_node, self._started_by(pod))))

    def is_held_release(self, pod: Pod) -> bool:
        job = self._jobs.get(pod.workload)
        return job is not None and is_held(job.annotations)

    def releases_on(self, nodes: Collection[str]) -> list[str]:
        """Returns the endpoints that are being released, and have a replica, a canary or the release on these nodes."""
        found = set()
        for pod in self._pods:
            job = self._jobs.get(pod.workload)
            if job is None or ENDPOINT not in job.labels or pod.status.get("phase") != "Running":
                continue
            if not self.is_held_release(pod) and any(other.node in nodes for other in self._pods_of(job)):
                found.add(f"{job.namespace}/{job.labels[ENDPOINT]}")
        return sorted(found)

    def describe(self, pod: Pod) -> str:
        """Returns the name of a pod's Job. For a run it adds the person, and how long it may still take."""
        job = self._jobs.get(pod.workload)
        if job is None:
            return pod.workload
        text = f"{pod.workload} of {_person_of(job)}"
        limit = job.spec.get("activeDeadlineSeconds")
        if limit and "startTime" in job.status:
            minutes = math.ceil(max(limit - _age(job.status["startTime"]), 0) / 60)
            return f"{text} ({span_text(minutes * 60)} of its --time left)"
        if _kind_of(pod) == "notebook":
            return f"{text} (until it is idle)"
        if _kind_of(pod) == "run":
            return f"{text} (no --time)"
        return text

    def _started_by(self, pod: Pod) -> list[Object]:
        """Returns the Jobs of its inner runs, and of theirs."""
        others = [job for job in self._jobs.values() if job.namespace == pod.namespace]
        ids = {pod.labels[ID]}
        found: list[Object] = []
        while inner := [job for job in others if job.labels.get(PARENT) in ids and job.labels[ID] not in ids]:
            found += inner
            ids.update(job.labels[ID] for job in inner)
        return found

    def _lacks_node(self, job: Object) -> bool:
        waiting: list[Object] = [pod for pod in self._pods_of(job) if not pod.node]
        if job.spec.get("suspend"):
            waiting.append(job)
        return any(_age(one.metadata["creationTimestamp"]) > _USUAL_WAIT for one in waiting)

    def _pods_of(self, job: Object) -> list[Pod]:
        """Returns its own pods, and for a release those of its endpoint too."""
        labels = {(key, job.labels[key]) for key in (ID, ENDPOINT) if key in job.labels}
        return [pod for pod in self._pods if pod.namespace == job.namespace and labels & pod.labels.items()]


def _kind_of(pod: Pod) -> str:
    return pod.owner.partition("-")[0] if ID in pod.labels else ""


def _person_of(job: Object) -> str:
    # Any operator can write this annotation.
    try:
        return "".join(filter(str.isprintable, str(json.loads(job.annotations[ABOUT])["person"])))[:64]
    except KeyError, TypeError, ValueError:
        return "an unknown person"


def _age(timestamp: str) -> float:
    return time.time() - datetime.fromisoformat(timestamp).timestamp()
