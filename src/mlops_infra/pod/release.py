"""Releases a version of an endpoint: stores all that it needs, tries it as a canary, and lets it take over."""

from __future__ import annotations

import json
import re
import tarfile
import time
from collections import Counter
from collections.abc import Mapping
from contextlib import suppress

from .contract import Rollout
from .environment import CODE, CONTROL, ENVIRONMENT
from .job import Job, RunError, StoppedError, conditions, is_leaving
from .log import Log
from .restore import digest_of_file
from .text import literal
from .tracking import Tracking
from .waiting import Waiting
from .web import Json, RequestError, Server, address

VERSION, PREVIOUS, STORED = "mlops/version", "mlops/previous", "mlops/stored"
"""The label of a version's pods, and the annotations with the earlier pod template and the path of the archive."""
GATEWAY_PORT, METRICS_PORT = 15080, 15090
_ENOUGH, _MARGIN = 50, 0.05
INGRESS_DELAY = 5
"""Seconds until all ingress controllers have read a change."""


def is_bad(canary: Counter[str], serving: Counter[str], *, is_final: bool) -> bool:
    """Whether the canary fails more often than the serving version. Both count requests as `all` and `failed`."""
    allowed = (serving["failed"] / max(serving["all"], 1) + _MARGIN) * canary["all"]
    return canary["failed"] > (allowed if is_final else allowed + 3)


def refuses_callers(canary: Counter[str], serving: Counter[str]) -> bool:
    """Whether the canary answers 4xx far more often. Some of these, counted as `refused`, are the callers' mistakes."""
    new, old = (counts["refused"] / max(counts["refused"] + counts["all"], 1) for counts in (canary, serving))
    return canary["refused"] >= 5 and new > old + 0.5


def is_rolled_out(deployment: Json) -> bool:
    status, wanted = deployment["status"], deployment["spec"]["replicas"]
    is_seen = status.get("observedGeneration") == deployment["metadata"]["generation"]
    return is_seen and all(status.get(key) == wanted for key in ("replicas", "updatedReplicas", "availableReplicas"))


def switch(template: Json, previous: str) -> list[Json]:
    """Returns the patch that gives a Deployment this pod template."""
    return [
        {"op": "replace", "path": "/spec/template", "value": template},
        {"op": "add", "path": f"/metadata/annotations/{PREVIOUS.replace('/', '~1')}", "value": previous},
    ]


class Release:
    """The roll-out of one version. Every step can be repeated, because this pod may be replaced at any time."""

    def __init__(self, rollout: Rollout, job: Job, tracking: Tracking, waiting: Waiting, log: Log) -> None:
        self.rollout, self.job, self.tracking, self.waiting, self.log = rollout, job, tracking, waiting, log
        self.serving, self.canary = rollout.serving, rollout.canary
        deployment = rollout.serving["deployments"]
        self.name, self.template = deployment["metadata"]["name"], deployment["spec"]["template"]
        self.path = f"deployments/{self.name}"

    def roll_out(self, variables: Mapping[str, str]) -> None:
        """Raises RunError if the version is turned down. `variables` activate its environment."""
        for objects in (self.serving, self.canary):
            own = objects["deployments"]["spec"]["template"]["spec"]["containers"][0]["env"]
            names = {variable["name"] for variable in own}
            own += [{"name": name, "value": literal(value)} for name, value in variables.items() if name not in names]
        # Half a release must not be left unwatched.
        self.job.api.server.retry_seconds = 3600
        running = self.job.api("GET", self.path)
        if running is None or not self._has_this_version(running):
            self._store()
        try:
            if running is None:
                self.log.say("starting the first version")
                self._create({"deployments": self.serving["deployments"]})
            elif not self._has_this_version(running):
                self._try_canary()
                self.job.api("PATCH", self.path, switch(self.template, json.dumps(running["spec"]["template"])))
            self._wait(self.name)
            self._create(self.serving)
            for kind in ("ingresses", "horizontalpodautoscalers"):
                self.job.api("PATCH", f"{kind}/{self.name}", self.serving[kind])
        except (RunError, RequestError):
            self._undo(running)
            raise
        except StoppedError:
            # With its Job another pod would go on.
            if self.job.api("GET", f"jobs/{self.job.name}") is None:
                self._undo(running)
            raise
        if running and not self._has_this_version(running) and (oldest := _previous(running)):
            self._forget(json.loads(oldest))
        time.sleep(INGRESS_DELAY)

    def _has_this_version(self, deployment: Json) -> bool:
        return bool(deployment["spec"]["template"]["metadata"]["labels"][VERSION] == self.job.id)

    def _store(self) -> None:
        self.log.say("storing the code with its environment")
        archive = CONTROL / "version.tar.gz"
        with tarfile.open(archive, "w:gz", compresslevel=1) as files:
            for folder in (CODE, ENVIRONMENT):
                if folder.exists():
                    files.add(folder, folder.name)
        self.waiting.when_possible(
            lambda: self.tracking.upload(self.template["metadata"]["annotations"][STORED], archive)
        )
        digest = digest_of_file(archive)
        for objects in (self.serving, self.canary):
            objects["deployments"]["spec"]["template"]["spec"]["initContainers"][0]["command"].append(digest)

    def _undo(self, before: Json | None) -> None:
        now = self.job.api("GET", self.path)
        if now and self._has_this_version(now):
            if previous := _previous(now):
                older = _previous(before) if before and not self._has_this_version(before) else ""
                self.job.api("PATCH", self.path, switch(json.loads(previous), older))
            else:
                for kind in (*self.serving, "secrets"):
                    self.job.api("DELETE", f"{kind}/{self.name}")
        self._forget(self.template)

    def _forget(self, template: Json) -> None:
        with suppress(RequestError):
            self.job.api("DELETE", f"secrets/version-{template['metadata']['labels'][VERSION]}")
            self.tracking.delete(template["metadata"]["annotations"][STORED])

    def _create(self, objects: Json, **metadata: object) -> None:
        for kind, manifest in objects.items():
            try:
                self.job.api("POST", kind, {**manifest, "metadata": {**manifest["metadata"], **metadata}})
            except RequestError as error:
                if error.status != 409:
                    raise

    def _try_canary(self) -> None:
        name, own = self.canary["deployments"]["metadata"]["name"], self.job.pods()[self.job.pod_name]["metadata"]
        # If this pod is killed, the canary still goes with its Job.
        owner = [{key: own["ownerReferences"][0][key] for key in ("apiVersion", "kind", "name", "uid")}]
        try:
            self.log.say("starting the canary")
            self._create({kind: self.canary[kind] for kind in ("deployments", "services")}, ownerReferences=owner)
            self._wait(name)
            self._create(self.canary, ownerReferences=owner)
            self.log.say(f"the canary gets a tenth of the requests, for up to {self.rollout.trial} s")
            self._judge(name)
        finally:
            if self.job.api("DELETE", f"ingresses/{name}"):
                time.sleep(INGRESS_DELAY)
            for kind in ("services", "deployments"):
                self.job.api("DELETE", f"{kind}/{name}")

    def _judge(self, name: str) -> None:
        before = self._requests(self.name)
        for seconds in self.job.every(1):
            self._check_pods(name)
            canary, serving = self._requests(name), self._requests(self.name) - before
            is_final = canary["all"] >= _ENOUGH or seconds > self.rollout.trial
            if refuses_callers(canary, serving):
                raise self._refused(name, f"it has refused {canary['refused']} requests (4xx), unlike the old version")
            if is_bad(canary, serving, is_final=is_final):
                raise self._refused(name, f"{canary['failed']} of its {canary['all']} requests have failed")
            if is_final and canary["pods"]:
                self.log.say(f"the canary has answered {canary['all']} requests, and takes over")
                return
            if seconds > self.rollout.trial + 60:
                raise self._refused(name, "its metrics cannot be read")

    def _pods(self, name: str) -> list[Json]:
        pods = self.job.api("GET", "pods", labelSelector=f"app.kubernetes.io/name={name}")["items"]
        return [pod for pod in pods if not is_leaving(pod)]

    def _new_pods(self, name: str) -> list[Json]:
        return [pod for pod in self._pods(name) if pod["metadata"]["labels"][VERSION] == self.job.id]

    def _requests(self, name: str) -> Counter[str]:
        """Counts the requests that the ready pods of a Deployment have answered, and as `pods` those that tell."""
        counts = Counter[str]()
        for pod in self._pods(name):
            if "Ready" in conditions(pod):
                with suppress(RequestError):
                    counts += _counted(_metrics_of(pod))
        return counts

    def _wait(self, name: str) -> None:
        last_obstacle = ""
        for seconds in self.job.every(1):
            deployment = self.job.api("GET", f"deployments/{name}")
            if deployment is None:
                raise self._refused(name, "its Deployment was deleted")
            if is_rolled_out(deployment):
                return
            self._check_pods(name)
            obstacle = _why_unscheduled(self._new_pods(name))
            obstacle = obstacle or conditions(deployment).get("ReplicaFailure", {}).get("message", "")
            if obstacle and obstacle != last_obstacle:
                self.log.say(f"a replica waits: {obstacle}")
                last_obstacle = obstacle
            if seconds > (limit := self.rollout.start_timeout):
                raise self._refused(name, f"it was not ready in {limit} s (--start-timeout). {obstacle}")

    def _check_pods(self, name: str) -> None:
        for pod in self._new_pods(name):
            for status in pod["status"].get("containerStatuses", ()):
                if end := status["state"].get("terminated") or status["lastState"].get("terminated"):
                    cause = end.get("message") or end["reason"]
                    raise self._refused(name, f"it has ended with {end['exitCode']} ({cause})")
                if status["state"].get("waiting", {}).get("reason") in ("ImagePullBackOff", "InvalidImageName"):
                    raise self._refused(name, f"its image {status['image']} cannot be pulled")

    def _refused(self, name: str, why: str) -> RunError:
        with suppress(RequestError):
            if pods := self._new_pods(name):
                self.log.add(self.job.api.last_lines(pods[0]["metadata"]["name"]))
        return RunError(
            f"The new version is turned down: {why.strip(' .')}.", "Correct it, and run `mlops serve` again."
        )


def _metrics_of(pod: Json) -> str:
    return Server(f"http://{address(pod['status']['podIP'], METRICS_PORT)}").send("GET", "/metrics").decode()


def _counted(metrics: str) -> Counter[str]:
    """Returns the counts of one gateway. A request that was refused as the caller's mistake is not among `all`."""
    counts = Counter(pods=1)
    for status, count in re.findall(r'requests_total\{.*code="(\d+)"\} (\d+)', metrics):
        counts["refused" if status.startswith("4") else "all"] += int(count)
        if status.startswith("5"):
            counts["failed"] += int(count)
    return counts


def _why_unscheduled(pods: list[Json]) -> str:
    for pod in pods:
        for condition in pod["status"].get("conditions", ()):
            if condition.get("reason") == "Unschedulable":
                return str(condition["message"])
    return ""


def _previous(deployment: Json) -> str:
    return str(deployment["metadata"]["annotations"].get(PREVIOUS, ""))
