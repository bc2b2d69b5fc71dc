"""The Job of this pod, as the Kubernetes API has it."""

from __future__ import annotations

import json
import os
import time
from collections.abc import Iterator
from pathlib import Path
from threading import Event
from typing import Any

from .web import Json, RequestError, Server

ID = "mlops/id"
"""The label of a run's Job and pods."""
RESULT = "mlops/result"
"""The annotation of a Job whose program has ended: its exit code, and perhaps a problem with its remedy."""
RANK = "batch.kubernetes.io/job-completion-index"
_PEERS = "mlops/peers"
_ACCOUNT = Path("/var/run/secrets/kubernetes.io/serviceaccount")
GROUPS = {
    "jobs": "batch/v1",
    "deployments": "apps/v1",
    "ingresses": "networking.k8s.io/v1",
    "horizontalpodautoscalers": "autoscaling/v2",
    "poddisruptionbudgets": "policy/v1",
    "selfsubjectaccessreviews": "authorization.k8s.io/v1",
    "workloads": "kueue.x-k8s.io/v1beta2",
    "localqueues": "kueue.x-k8s.io/v1beta2",
}
"""The API versions of the kinds that are not in the core group."""
DISK_REMEDY = "Write less to the pod's disk: keep fewer checkpoints, and put large files into S3."
MEMORY_REMEDY = "Ask for more with --memory, or use smaller batches and fewer DataLoader workers."


class RunError(Exception):
    """The run cannot go on. The arguments are the problem and its remedy."""


class StoppedError(Exception):
    """This pod has to end, but not because of its program."""


def path_of(namespace: str, what: str) -> str:
    """The URL path of `KIND` or `KIND/NAME`. Without a namespace it is that of all of them."""
    group = GROUPS.get(what.partition("/")[0])
    return (f"/apis/{group}" if group else "/api/v1") + f"/namespaces/{namespace}" * bool(namespace) + f"/{what}"


def content_type(method: str, body: object) -> str:
    patch = "json-patch+json" if isinstance(body, list) else "merge-patch+json"
    return f"application/{patch if method == 'PATCH' else 'json'}"


def conditions(one: Json) -> dict[str, Json]:
    """The conditions of an object that hold, by type."""
    return {each["type"]: each for each in one.get("status", {}).get("conditions", ()) if each["status"] == "True"}


def has_ended(pod: Json) -> bool:
    """Whether a pod has finished, or was given up with its node. Then it stays in the API until the node is back."""
    is_lost = conditions(pod).get("DisruptionTarget", {}).get("reason") == "DeletionByTaintManager"
    return pod["status"].get("phase") in ("Succeeded", "Failed") or is_lost


def is_leaving(pod: Json) -> bool:
    return "deletionTimestamp" in pod["metadata"] or pod["status"].get("phase") == "Failed"


def state_of(pod: Json, container: str) -> Json:
    statuses = pod["status"].get("containerStatuses", ())
    return next((one["state"] for one in statuses if one["name"] == container), {})


class Job:
    """The Job has no `podFailurePolicy`, with which the pod of a dead node would never be replaced. It retries every
    failure instead, until a pod whose program has failed takes its retries away."""

    def __init__(self, run: Json) -> None:
        self.name, self.id, self.size = f"{run['kind']}-{run['id']}", run["id"], run["nodes"]
        self.pod_name, self.rank = os.environ["POD"], os.environ["JOB_COMPLETION_INDEX"]
        self.stopping = Event()
        self.peers: list[str] = []
        host = os.environ["KUBERNETES_SERVICE_HOST"]
        self.server = Server(f"https://{f'[{host}]' if ':' in host else host}", "", str(_ACCOUNT / "ca.crt"), 60)

    def api(self, method: str, what: str, body: object = None, **query: Any) -> Any:
        """A request in the Job's namespace. Returns None for an object that does not exist."""
        self.server.authorization = f"Bearer {(_ACCOUNT / 'token').read_text('ascii')}"
        path = path_of(os.environ["NAMESPACE"], what)
        try:
            return self.server.call(method, path, body, content_type(method, body), **query)
        except RequestError as error:
            if error.status != 404:
                raise
            return None

    def pods(self) -> dict[str, Json]:
        return {
            one["metadata"]["name"]: one for one in self.api("GET", "pods", labelSelector=f"{ID}={self.id}")["items"]
        }

    def is_replaced(self) -> bool:
        """Whether this pod was given up while its node was cut off. Without an API no other pod can have started."""
        try:
            pod = self.pods().get(self.pod_name)
        except RequestError as error:
            return error.status == 401  # The token of a deleted pod is void.
        return pod is None or has_ended(pod)

    def last_lines(self, pod: str) -> bytes:
        """The end of the log of a pod's program."""
        return self.server.send(
            "GET", path_of(os.environ["NAMESPACE"], f"pods/{pod}/log?container=program&tailLines=30")
        )

    def every(self, seconds: float) -> Iterator[float]:
        """Yields the time since its start, until the pod is told to stop. Then it raises StoppedError."""
        start = time.monotonic()
        while not self.stopping.is_set():
            yield time.monotonic() - start
            self.stopping.wait(seconds)
        raise StoppedError

    def wait_for_predecessors(self) -> None:
        """Waits until earlier pods have saved their outputs. Raises RunError if one has exhausted its node."""
        for _ in self.every(1):
            earlier = [one for name, one in self.pods().items() if name != self.pod_name and is_leaving(one)]
            for status in (one["status"] for one in earlier if one["status"].get("reason") == "Evicted"):
                if "low on resource" in (message := status.get("message", "")):
                    what, remedy = ("memory", MEMORY_REMEDY) if "memory" in message else ("disk space", DISK_REMEDY)
                    raise RunError(f"Its node ran out of {what}. {message}", remedy)
            if all(map(has_ended, earlier)):
                # Until the pod of a dead node is gone the Job cannot end, and the queue keeps its GPUs reserved.
                for lost in (one for one in earlier if one["status"]["phase"] not in ("Succeeded", "Failed")):
                    self.api("DELETE", f"pods/{lost['metadata']['name']}", gracePeriodSeconds=0)
                return

    def meet_peers(self) -> str:
        """Waits until the pods of all ranks can start together, and returns the address of the first."""
        if self.size == 1:
            return "127.0.0.1"
        self._note_peers("")
        for _ in self.every(0.5):
            free = {
                pod["metadata"]["annotations"][RANK]: pod
                for pod in self.pods().values()
                if (peers := pod["metadata"]["annotations"].get(_PEERS)) is not None
                and (not peers or self.pod_name in peers.split() or pod["status"]["phase"] == "Succeeded")
                and not is_leaving(pod)
                and pod["status"].get("podIP")
            }
            if len(free) == self.size:
                break
        self.peers = [pod["metadata"]["name"] for pod in free.values()]
        self._note_peers(" ".join(self.peers))
        return str(free["0"]["status"]["podIP"])

    def leave_with_peers(self) -> None:
        """Deletes this pod if another rank is lost: the ranks can only start again together."""
        pods = self.pods() if self.peers else {}
        if any(name not in pods or is_leaving(pods[name]) for name in self.peers):
            self.api("DELETE", f"pods/{self.pod_name}")
            self.stopping.set()

    def report(self, code: int, problem: str = "", remedy: str = "") -> None:
        result = json.dumps({"exit_code": code, "problem": problem, "remedy": remedy})
        patch = {"metadata": {"annotations": {RESULT: result}}, "spec": {"backoffLimit": 0} if code else {}}
        self.api("PATCH", f"jobs/{self.name}", patch)

    def _note_peers(self, names: str) -> None:
        self.api("PATCH", f"pods/{self.pod_name}", {"metadata": {"annotations": {_PEERS: names}}})
