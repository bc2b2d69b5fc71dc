"""The Job of this pod, as the Kubernetes API has it."""

from __future__ import annotations

import os
import time
from collections.abc import Iterator
from threading import Event
from typing import NoReturn

from mlops_infra.common.json_types import Json
from mlops_infra.pod.common.api import Api
from mlops_infra.pod.common.run_error import DISK_REMEDY, IMAGE_REMEDY, MEMORY_REMEDY, RunError
from mlops_infra.pod.contract.folders import folder_names
from mlops_infra.pod.contract.jobs import (
    ID,
    NO_IMAGE,
    RANK,
    WAITS,
    has_ended,
    is_final,
    is_leaving,
    pull_cause,
)
from mlops_infra.pod.contract.names import RESULT
from mlops_infra.pod.contract.order import Order, Result

_PEERS = "mlops/peers"
_PAUSE = "mlops/pause"
"""The annotation of a pod that asks the queue to give its GPUs to others for some minutes."""
_FILLS_DISK = "mlops/fills-disk"
_MOST_EVICTIONS = 3


class StoppedError(Exception):
    """This pod has to end, but not because of its program."""


def refuse_missing_images(pods: list[Json]) -> None:
    """Raises RunError if one of these pods would wait for its image for ever."""
    for pod in pods:
        for status in pod["status"].get("containerStatuses", ()):
            waiting = status["state"].get("waiting", {})
            cause = pull_cause(waiting.get("message", ""))
            if waiting.get("reason") in NO_IMAGE and is_final(cause):
                raise RunError(f"The image {status['image']} cannot be pulled: {cause}", IMAGE_REMEDY)


def refuse_another_eviction(earlier: list[Json], size: int) -> None:
    """Raises RunError if one of these pods has exhausted its node, or if the kubelet has evicted many of them.

    A run that was evicted for another's fault starts again.
    """
    evicted = [pod for pod in earlier if pod["status"].get("reason") == "Evicted"]
    evicted = [pod for pod in evicted if "low on resource" in pod["status"].get("message", "")]
    for pod in evicted:
        message = pod["status"]["message"]
        if "resource: memory" in message:
            # The kubelet begins with the pod that exceeds its request most, and names the containers that do.
            what, remedy, is_at_fault = "memory", MEMORY_REMEDY, "Container program was using" in message
        else:
            what, remedy, is_at_fault = "disk space", DISK_REMEDY, _FILLS_DISK in pod["metadata"].get("annotations", {})
        if is_at_fault:
            raise RunError(f"Its node ran out of {what}. {message}", remedy)
        if len(evicted) >= _MOST_EVICTIONS * size:
            remedy += " If it is not the cause, ask your administrator to run `mlops-infra doctor`."
            raise RunError(f"It was evicted {len(evicted)} times by nodes that ran out of {what}. {message}", remedy)


class Job:
    """This pod's Job, with the other pods of its run.

    The Job has no `podFailurePolicy`, with which the pod of a dead node would never be replaced. It retries every
    failure instead, until a pod whose program has failed takes its retries away.
    """

    def __init__(self, order: Order) -> None:
        self.name, self.id, self.size = order.job_name, order.identity.id, order.recipe.copies
        self.pod_name, self.rank = os.environ["POD"], os.environ["JOB_COMPLETION_INDEX"]
        self.stopping = Event()
        self.peers: list[str] = []
        self.has_predecessors = False
        self._has_folders = bool(folder_names(order.recipe.data))
        self.api = Api(os.environ["NAMESPACE"], retry_seconds=60)

    def pods(self) -> dict[str, Json]:
        listed = self.api("GET", "pods", labelSelector=f"{ID}={self.id}")["items"]
        return {pod["metadata"]["name"]: pod for pod in listed}

    def start_again(self) -> NoReturn:
        """Ends this pod without a result, so that the Job makes another."""
        self.stopping.set()
        raise StoppedError

    def sleep(self, seconds: float) -> None:
        """Raises StoppedError as soon as the pod is told to stop."""
        if self.stopping.wait(seconds):
            raise StoppedError

    def every(self, seconds: float) -> Iterator[float]:
        """Yields the time since its start, until the pod is told to stop. Then it raises StoppedError."""
        start = time.monotonic()
        while not self.stopping.is_set():
            yield time.monotonic() - start
            self.stopping.wait(seconds)
        raise StoppedError

    def wait_for_predecessors(self) -> Json | None:
        """Waits until earlier pods have saved their results, and returns the Job as they have left it.

        Raises RunError if the run has exhausted a node.
        """
        for _ in self.every(1):
            earlier = [pod for name, pod in self.pods().items() if name != self.pod_name and is_leaving(pod)]
            self.has_predecessors = self.has_predecessors or bool(earlier)
            refuse_another_eviction(earlier, self.size)
            if all(map(has_ended, earlier)):
                break
        job: Json | None = self.api("GET", f"jobs/{self.name}")
        # The pod of a lost node may be gone already, but its Job has counted it.
        status = (job or {}).get("status", {})
        if status.get("failed") or status.get("uncountedTerminatedPods", {}).get("failed"):
            self.has_predecessors = True
        return job

    def meet_peers(self) -> str:
        """Waits until the pods of all ranks can start together, and returns the address of the first."""
        if self.size == 1:
            return "127.0.0.1"
        self.annotate(_PEERS, "")
        for _ in self.every(0.5):
            free = {pod["metadata"]["annotations"][RANK]: pod for pod in self.pods().values() if self._can_join(pod)}
            if len(free) == self.size:
                break
        self.peers = [pod["metadata"]["name"] for pod in free.values()]
        self.annotate(_PEERS, " ".join(self.peers))
        return str(free["0"]["status"]["podIP"])

    def _can_join(self, pod: Json) -> bool:
        """Whether a pod is prepared, and has not started with other peers than this one."""
        peers = pod["metadata"]["annotations"].get(_PEERS)
        if peers is None or is_leaving(pod) or not pod["status"].get("podIP"):
            return False
        return not peers or self.pod_name in peers.split() or pod["status"]["phase"] == "Succeeded"

    def leave_with_peers(self) -> None:
        """Deletes this pod if another rank is lost: the ranks can only start again together."""
        pods = self.pods() if self.peers else {}
        if any(name not in pods or is_leaving(pods[name]) for name in self.peers):
            self.api("DELETE", f"pods/{self.pod_name}")
            self.stopping.set()

    def report(self, result: Result) -> None:
        patch: Json = {"metadata": {"annotations": {RESULT: result.to_json()}}}
        if result.exit_code:
            patch["spec"] = {"backoffLimit": 0}
        self.api("PATCH", f"jobs/{self.name}", patch)
        if result.exit_code and self._has_folders:
            # The kubelet tries for ever to mount a part of a folder that is not there, and the pod would keep its GPUs.
            own = self.pods().get(self.pod_name)
            if own and own["status"].get("phase") == "Pending":
                self.api("DELETE", f"pods/{self.pod_name}")

    def annotation(self, name: str) -> str:
        """Returns one of the Job's annotations as it is now. A Job that has been deleted has none."""
        job = self.api("GET", f"jobs/{self.name}")
        return str(job["metadata"]["annotations"].get(name, "")) if job else ""

    def note_wait(self, reason: str | None) -> None:
        self.api("PATCH", f"jobs/{self.name}", {"metadata": {"annotations": {WAITS: reason}}})

    def ask_for_pause(self) -> None:
        self.annotate(_PAUSE, "true")

    def take_blame_for_disk(self) -> None:
        self.annotate(_FILLS_DISK, "true")

    def annotate(self, key: str, value: str) -> None:
        self.api("PATCH", f"pods/{self.pod_name}", {"metadata": {"annotations": {key: value}}})
