"""Releases a version of an endpoint: stores all that it needs, tries it as a canary, and lets it take over."""

from __future__ import annotations

import json
import tarfile
import time
from collections.abc import Mapping
from contextlib import suppress

from mlops_infra.pod.common.api import conditions
from mlops_infra.pod.common.contract import BATCH_HINT, Rollout
from mlops_infra.pod.common.environment import CODE, CONTROL, ENVIRONMENT
from mlops_infra.pod.common.job import Job, RunError, StoppedError
from mlops_infra.pod.common.log import Log
from mlops_infra.pod.common.text import literal
from mlops_infra.pod.common.tracking import Tracking
from mlops_infra.pod.common.wait_for_platform import Waiting
from mlops_infra.pod.common.web import Json, RequestError
from mlops_infra.pod.serving.canary import ENOUGH, Comparison
from mlops_infra.pod.serving.counts import LONGEST_WAIT, Counts
from mlops_infra.pod.serving.replicas import Replicas, progress_of, ready_among, why_broken, why_unscheduled
from mlops_infra.pod.serving.switching import (
    INGRESS_DELAY,
    REPLACED,
    SCALE,
    STORED,
    adjust,
    conclude,
    is_rolled_out,
    previous_of,
    switch,
    version_of,
)
from mlops_infra.pod.snapshots.restore import digest_of_file

_GRACE_WHEN_REJECTED = 60
_SAY_EVERY = 45
_WARM_UP = 10
"""The seconds in which a new version may be slow."""
_UNTESTED = "Call it afterwards; `mlops rollback` undoes the release. With little traffic, give a longer --canary."
_CORRECT_IT = "Correct it, and run `mlops serve` again."


class Release:
    """The roll-out of one version. Every step can be repeated, because this pod may be replaced at any time."""

    def __init__(self, rollout: Rollout, job: Job, tracking: Tracking, waiting: Waiting, log: Log) -> None:
        self.rollout, self.job, self.tracking, self.waiting, self.log = rollout, job, tracking, waiting, log
        self.serving, self.canary = rollout.serving, rollout.canary
        deployment = rollout.serving["deployments"]
        self.name, self.template = deployment["metadata"]["name"], deployment["spec"]["template"]
        self.path, self.replicas = f"deployments/{self.name}", Replicas(job.api, self.name, job.id)

    def roll_out(self, variables: Mapping[str, str]) -> None:
        """Raises RunError if the version is rejected. `variables` activate its environment."""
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
            self._take_over(running)
        except StoppedError:
            # With its Job another pod would go on.
            if self.job.api("GET", f"jobs/{self.job.name}") is None:
                self._undo(running)
            raise
        except Exception:
            if self._undo(running) and self.rollout.replaces:
                self._wait_for_old_version()
            raise
        if running and not self._has_this_version(running) and (oldest := previous_of(running)):
            self._forget(oldest)
        for line in self.replicas.last_lines().decode(errors="replace").splitlines():
            if line.startswith(f"mlops: {BATCH_HINT}"):
                self.log.say(line.removeprefix("mlops: "))
        time.sleep(INGRESS_DELAY)
        self.log.say("all replicas serve this version")

    def _take_over(self, running: Json | None) -> None:
        history = Counts()
        if running is None:
            self.log.say(f"starting the first version, which may take {self.rollout.start_timeout} s (--start-timeout)")
            self._create({"deployments": self.serving["deployments"]})
        elif not self._has_this_version(running):
            if self.rollout.replaces:
                history = self.replicas.counts()
                self.log.say("stopping the old version: the endpoint does not answer until the new one has started")
            else:
                self._try_canary()
            self._switch(running)
        deployment = self.job.api("GET", self.path)
        is_replacing = bool(self.rollout.replaces and deployment and previous_of(deployment))
        if is_replacing:
            adjust(self.job.api, deployment)
        deployment = self._wait(self.replicas)
        if is_replacing:
            self.log.say(f"the new version answers, and is watched for up to {self.rollout.trial} s")
            self._judge(self.replicas, None, history)
        self._create(self.serving)
        for kind in ("ingresses", "horizontalpodautoscalers"):
            self.job.api("PATCH", f"{kind}/{self.name}", self.serving[kind])
        conclude(self.job.api, deployment)

    def _has_this_version(self, deployment: Json) -> bool:
        return version_of(deployment["spec"]["template"]) == self.job.id

    def _store(self) -> None:
        self.log.say("storing the code with its environment, which takes minutes with large packages")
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

    def _switch(self, running: Json) -> None:
        old, replaces = running["spec"]["template"], self.rollout.replaces
        if replaces:
            self.template["metadata"]["annotations"][REPLACED] = version_of(old)
        # The way back needs the number of replicas too, which a version of release 0.3 does not have.
        if replaces and (autoscaler := self.job.api("GET", f"horizontalpodautoscalers/{self.name}")):
            scale = {key: autoscaler["spec"][key] for key in ("minReplicas", "maxReplicas")}
            old["metadata"]["annotations"][SCALE] = json.dumps(scale)
        deadline = self.serving["deployments"]["spec"]["progressDeadlineSeconds"]
        step = {"op": "add", "path": "/spec/progressDeadlineSeconds", "value": deadline}
        self.job.api("PATCH", self.path, [*switch(self.template, old, replaces=replaces), step])

    def _undo(self, before: Json | None) -> bool:
        """Returns whether the old version had to be put back."""
        api, previous = self.job.api, None
        now = api("GET", self.path)
        if now and self._has_this_version(now):
            if previous := previous_of(now):
                older = previous_of(before) if before and not self._has_this_version(before) else None
                if self.rollout.replaces:
                    self.replicas.end_new_ones(_GRACE_WHEN_REJECTED)
                adjust(api, api("PATCH", self.path, switch(previous, older, replaces=self.rollout.replaces)))
            else:
                for kind in self.serving:
                    api("DELETE", f"{kind}/{self.name}")
                if not self.rollout.keeps_keys:
                    api("DELETE", f"secrets/{self.name}")
        self._forget(self.template)
        return previous is not None

    def _wait_for_old_version(self) -> None:
        self.log.say("the new version has failed: starting the old one again")
        for seconds in self.job.every(1):
            deployment = self.job.api("GET", self.path)
            if deployment and is_rolled_out(deployment):
                conclude(self.job.api, deployment)
                time.sleep(INGRESS_DELAY)
                self.log.say("the old version answers again")
                return
            if not deployment or seconds > self.rollout.start_timeout + _GRACE_WHEN_REJECTED:
                self.log.say("the old version is not ready yet either: `mlops ps` and `mlops logs` show its state")
                return

    def _forget(self, template: Json) -> None:
        with suppress(RequestError):
            self.job.api("DELETE", f"secrets/version-{version_of(template)}")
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
        canary, is_rejected = Replicas(self.job.api, name, self.job.id), False
        # If this pod is killed, the canary still goes with its Job.
        owner = [{key: own["ownerReferences"][0][key] for key in ("apiVersion", "kind", "name", "uid")}]
        try:
            self.log.say("starting the canary")
            self._create({kind: self.canary[kind] for kind in ("deployments", "services")}, ownerReferences=owner)
            self._wait(canary)
            history = self.replicas.counts()
            self._create(self.canary, ownerReferences=owner)
            self.log.say(f"the canary gets a tenth of the requests, for up to {self.rollout.trial} s")
            self._judge(canary, self.replicas, history)
        except RunError:
            is_rejected = True
            raise
        finally:
            if self.job.api("DELETE", f"ingresses/{name}"):
                time.sleep(INGRESS_DELAY)
            if is_rejected:
                canary.end_new_ones(_GRACE_WHEN_REJECTED)
            for kind in ("services", "deployments"):
                self.job.api("DELETE", f"{kind}/{name}")

    def _judge(self, new: Replicas, old: Replicas | None, history: Counts) -> None:
        """Raises RunError if the new replicas do worse than the old ones, or than their history if they are gone."""
        ended = None
        for seconds in self.job.every(1):
            self._refuse_if(new, why_broken(new.new()))
            comparison = Comparison(
                new=new.counts(),
                old=old.counts().since(history) if old else history,
                history=history,
                allows_slower=self.rollout.allows_slower,
            )
            counts, slowness = comparison.new, comparison.slowness()
            is_warming_up = bool(slowness) and seconds < _WARM_UP
            if ended is None and (seconds > self.rollout.trial or (counts.accepted >= ENOUGH and not is_warming_up)):
                ended = seconds
            # Silence is no success: the requests of the trial have to be answered first, or to count as failed.
            since_end = 0 if ended is None else seconds - ended
            is_settled = since_end > comparison.hang_seconds or not counts.waiting_for(int(since_end))
            is_final = ended is not None and is_settled and counts.replicas > 0
            self._refuse_if(new, comparison.fault(is_final=is_final))
            if is_final:
                self._refuse_if(new, "" if ready_among(new.new()) else "it is not ready any more")
                self._refuse_if(new, slowness, "If that is expected, add --allow-slower.")
                who = "the canary" if old else "the new version"
                if counts.accepted:
                    self.log.say(f"{who} has answered {counts.accepted} requests, and takes over")
                else:
                    self.log.say(f"warning: {who} has answered no request, so it takes over untested. {_UNTESTED}")
                return
            if since_end > 60 and not counts.replicas:
                self._refuse_if(new, "its metrics cannot be read")

    def _wait(self, replicas: Replicas) -> Json:
        """Returns the Deployment when all its replicas are ready. Each of them has the whole time to start."""
        last_obstacle, most_ready, began, said = "", 0, 0.0, 0.0
        for seconds in self.job.every(1):
            deployment = self.job.api("GET", f"deployments/{replicas.name}")
            self._refuse_if(replicas, "" if deployment else "its Deployment was deleted")
            if is_rolled_out(deployment):
                break
            pods = replicas.new()
            self._refuse_if(replicas, why_broken(pods))
            obstacle = why_unscheduled(pods) or conditions(deployment).get("ReplicaFailure", {}).get("message", "")
            if obstacle and obstacle != last_obstacle:
                self.log.say(f"a replica waits: {obstacle}")
                last_obstacle = obstacle
            if not obstacle and seconds - said > _SAY_EVERY:
                self.log.say(f"after {seconds:.0f} s, {progress_of(pods, deployment['spec']['replicas'])}")
                said = seconds
            are_old_ones_ending = self.rollout.replaces and not pods and seconds < LONGEST_WAIT
            if ready_among(pods) > most_ready or are_old_ones_ending:
                most_ready, began = ready_among(pods), seconds
            if seconds - began > (limit := self.rollout.start_timeout):
                self._refuse_if(replicas, f"it was not ready in {limit} s (--start-timeout). {obstacle}")
        return dict(deployment)

    def _refuse_if(self, replicas: Replicas, why: str, remedy: str = _CORRECT_IT) -> None:
        """Raises RunError if there is a reason, after it has shown the end of a replica's log."""
        if why:
            self.log.add(replicas.last_lines())
            raise RunError(f"The new version is rejected: {why.strip(' .')}.", remedy)
