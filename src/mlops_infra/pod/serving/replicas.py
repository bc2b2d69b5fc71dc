"""The pods of a version, as a release watches them."""

from __future__ import annotations

import re
import time
from contextlib import suppress

from mlops_infra.common.json_types import Json
from mlops_infra.pod.common.api import Api
from mlops_infra.pod.common.web import RequestError, address, request
from mlops_infra.pod.contract.jobs import conditions, is_leaving
from mlops_infra.pod.contract.names import METRICS_PORT
from mlops_infra.pod.serving.counts import Counts
from mlops_infra.pod.serving.request_log import FAILED_REQUEST
from mlops_infra.pod.serving.switching import VERSION

_EXCEPTION = re.compile(r"\b(?<!except )\w*(Error|Exception): .*")


class Replicas:
    """The pods of one Deployment. `version` is the new one."""

    def __init__(self, api: Api, name: str, version: str) -> None:
        self._api, self.name, self._version = api, name, version

    def _all(self) -> list[Json]:
        return list(self._api("GET", "pods", labelSelector=f"app.kubernetes.io/name={self.name}")["items"])

    def new(self) -> list[Json]:
        return [pod for pod in self._all() if not is_leaving(pod) and self._is_new(pod)]

    def old(self) -> list[Json]:
        return [pod for pod in self._all() if not is_leaving(pod) and not self._is_new(pod)]

    def counts(self) -> Counts:
        """Returns the requests of those that are running and can be asked. One that hangs may not be ready."""
        total = Counts()
        for pod in self._all():
            if not is_leaving(pod) and pod["status"].get("phase") == "Running":
                with suppress(RequestError):
                    total += counts_of(pod)
        return total

    def end_new_ones(self, seconds: int) -> None:
        """Gives the requests of a rejected version only so long, because they may hang.

        This has to come before their Deployment ends them: the kubelet does not shorten a termination.
        """
        for pod in filter(self._is_new, self._all()):
            self._api("DELETE", f"pods/{pod['metadata']['name']}", gracePeriodSeconds=seconds)

    def replace_unfetched(self) -> None:
        """Replaces the new ones that have failed to fetch their files, so that those failures do not count."""
        for pod in self.new():
            if any(_end_of(status).get("exitCode") for status in pod["status"].get("initContainerStatuses", ())):
                self._api("DELETE", f"pods/{pod['metadata']['name']}")

    def last_lines(self) -> bytes:
        """Returns the end of a new one's log, if that can be read."""
        with suppress(RequestError):
            for pod in self.new()[:1]:
                return self._api.log(pod["metadata"]["name"], "program", tailLines=30)
        return b""

    def failed_requests(self) -> bytes:
        """Returns a new one's lines about its last failed requests, if they can be read."""
        with suppress(RequestError):
            for pod in self.new()[:1]:
                lines = self._api.log(pod["metadata"]["name"], "helper", tailLines=100).splitlines(keepends=True)
                return b"".join(line for line in lines if FAILED_REQUEST.encode() in line)
        return b""

    def log_of_ended(self) -> bytes:
        """Returns the whole log of a new one's container that has failed, if there is one and it can be read."""
        for pod in self.new():
            for status in _statuses(pod):
                end = _end_of(status)
                if not end or (status["name"] == "fetch" and not end["exitCode"]):
                    continue
                if text := self._log_of_last_try(pod["metadata"]["name"], status["name"]):
                    return text
        return b""

    def _log_of_last_try(self, pod: str, container: str) -> bytes:
        # The kubelet may restart it between any two requests, and the new log is then still empty.
        for _ in range(3):
            for previous in ("true", "false"):
                with suppress(RequestError):
                    if text := self._api.log(pod, container, previous=previous):
                        return text
            time.sleep(1)
        return b""

    def nodes(self) -> set[str]:
        return {pod["spec"]["nodeName"] for pod in self._all() if "nodeName" in pod["spec"] and not is_leaving(pod)}

    def _is_new(self, pod: Json) -> bool:
        return bool(pod["metadata"]["labels"][VERSION] == self._version)


def counts_of(pod: Json) -> Counts:
    """Raises RequestError."""
    url = f"http://{address(pod['status']['podIP'], METRICS_PORT)}"
    return Counts.from_json(request("GET", f"{url}/counts"))


def crashes_of(pod: Json) -> int:
    """Returns how often a replica's program has been restarted alone. A reboot restarts all its containers."""
    restarts = {status["name"]: status.get("restartCount", 0) for status in _statuses(pod)}
    return max(int(restarts.get("program", 0) - restarts.get("helper", 0)), 0)


def ready_among(pods: list[Json]) -> int:
    return sum("Ready" in conditions(pod) for pod in pods)


def progress_of(pods: list[Json], wanted: int) -> str:
    """Returns how far the new replicas are."""
    ready = f"{ready_among(pods)} of {wanted} new replicas are ready"
    for pod in pods:
        if "Ready" in conditions(pod):
            continue
        if "Initialized" not in conditions(pod):
            return f"{ready}, and one is fetching its files"
        if pod["status"].get("phase") != "Running":
            return f"{ready}, and one is pulling its images"
        return f"{ready}, and the program of one does not answer yet"
    if len(pods) < wanted:
        return f"{ready}, and Kubernetes has not created the next one yet"
    return f"{ready}, and old ones are terminating"


def why_broken(pods: list[Json], *, may_end: bool = False) -> str:
    """Returns why one of these pods will not work; nothing if there is no sign of that.

    With `may_end` only their images and their files matter.
    """
    for pod in pods:
        for status in _statuses(pod):
            if status["state"].get("waiting", {}).get("reason") in ("ImagePullBackOff", "InvalidImageName"):
                return f"its image {status['image']} cannot be pulled"
            end = _end_of(status)
            if not end or (may_end and status["name"] != "fetch"):
                continue
            cause = " ".join((end.get("message") or end["reason"]).split())[-1000:]
            if status["name"] != "fetch":
                return f"it has ended with {end['exitCode']} ({cause})"
            # The store may have been away for a moment.
            if end["exitCode"] and status["restartCount"] >= 2:
                return f"its files cannot be fetched ({cause})"
    return ""


def _statuses(pod: Json) -> list[Json]:
    return [*pod["status"].get("initContainerStatuses", ()), *pod["status"].get("containerStatuses", ())]


def _end_of(status: Json) -> Json:
    return dict(status["state"].get("terminated") or status["lastState"].get("terminated") or {})


def last_error_in(log: bytes) -> str:
    """Returns the last exception in a log, or else its last line. vLLM ends with some that refer to an earlier one."""
    lines = [line.strip() for line in log.decode(errors="replace").splitlines() if line.strip()]
    errors = [found[0] for line in lines if (found := _EXCEPTION.search(line)) and "root cause" not in line]
    return "".join((errors or lines)[-1:])[:500]
