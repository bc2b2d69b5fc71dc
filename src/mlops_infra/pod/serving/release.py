"""Releases a version of an endpoint: stores it, replays requests to it, tries it as a canary, and lets it take over."""

from __future__ import annotations

import json
import os
import posixpath
import time
from collections.abc import Collection, Mapping
from contextlib import suppress
from pathlib import Path

from mlops_infra.common.json_types import Json
from mlops_infra.pod.common.job import Job, StoppedError
from mlops_infra.pod.common.log import Log
from mlops_infra.pod.common.run_error import RunError
from mlops_infra.pod.common.text import literal
from mlops_infra.pod.common.tracking import Tracking
from mlops_infra.pod.common.wait_for_platform import Waiting
from mlops_infra.pod.common.web import RequestError, ignoring
from mlops_infra.pod.contract.endpoints import is_rolled_out
from mlops_infra.pod.contract.jobs import exit_code_of
from mlops_infra.pod.contract.names import BATCH_HINT
from mlops_infra.pod.contract.order import Rollout
from mlops_infra.pod.contract.sleep import sleep_state
from mlops_infra.pod.install.installation import Installed
from mlops_infra.pod.serving.archives import COMPILED, pack
from mlops_infra.pod.serving.content import CONTENT, DATA, Content, digest_of_values, withdrawing, withdrawn_from
from mlops_infra.pod.serving.counts import Counts
from mlops_infra.pod.serving.kept_versions import DISPLACED, settle
from mlops_infra.pod.serving.prefetch import prefer_nodes, prefetching
from mlops_infra.pod.serving.rejections import CondemnedError, Rejection, rejections_of, remembering, why_not_again
from mlops_infra.pod.serving.replay import Replay
from mlops_infra.pod.serving.replicas import Replicas, ready_among
from mlops_infra.pod.serving.switching import (
    INGRESS_DELAY,
    REPLACED,
    SCALE,
    STORED,
    STORED_ENVIRONMENT,
    adjust,
    annotating,
    conclude,
    is_held_back,
    previous_of,
    route_only_to,
    start_watcher,
    switch,
    template_in,
    version_of,
)
from mlops_infra.pod.serving.wake import wake_served
from mlops_infra.pod.serving.watch import Watch
from mlops_infra.pod.snapshots.restore import digest_of_file

_GRACE_WHEN_REJECTED = 60
_WAIT_FOR_IT = "Wait until `mlops ps` shows that it has ended, and run `mlops serve` again."


class Release:
    """The roll-out of one version. Every step can be repeated, because this pod may be replaced at any time."""

    def __init__(
        self, rollout: Rollout, job: Job, tracking: Tracking, waiting: Waiting, log: Log, *, secrets: Collection[bytes]
    ) -> None:
        self.rollout, self.job, self.tracking, self.waiting, self.log = rollout, job, tracking, waiting, log
        self.serving, self.canary = rollout.serving, rollout.canary
        deployment = rollout.serving["deployments"]
        self.name, self.template = deployment["metadata"]["name"], deployment["spec"]["template"]
        self.path, self.replicas = f"deployments/{self.name}", Replicas(job.api, self.name, job.id)
        self.watch = Watch(rollout, job, tracking, log, secrets)
        self.replay = Replay(rollout, job, tracking, waiting, log.say)
        self._unstored: Path | None = None
        """The archive of the packages, while only this node has them."""

    def roll_out(self, installed: Installed, files: str, data: Mapping[str, str], *, is_model: bool) -> None:
        """Raises RunError if the version is rejected. `files` is a digest, and `data` has one for each address."""
        asked = digest_of_values(self.rollout.asked, files, data)
        whole = digest_of_values(asked, self.rollout.circumstances, installed.packages)
        program = digest_of_values(self.rollout.program, files, data)
        notes = {CONTENT: f"{asked} {whole} {program}", DATA: json.dumps(data)}
        variables = dict(installed.variables)
        if installed.base:
            notes[STORED_ENVIRONMENT] = installed.base.path
            self._unstored = installed.base.unstored
            variables["PYTHONPYCACHEPREFIX"] = str(COMPILED)
        for objects in (self.serving, self.canary):
            objects["deployments"]["spec"]["template"]["metadata"]["annotations"] |= notes
            own = objects["deployments"]["spec"]["template"]["spec"]["containers"][0]["env"]
            names = {variable["name"] for variable in own}
            own += [{"name": name, "value": literal(value)} for name, value in variables.items() if name not in names]
        # Half a release must not be left unwatched.
        self.job.api.server.retry_seconds = 3600
        running = self._running()
        if running:
            # It has to know the served version's requests before that version ends.
            start_watcher(self.job.api, self.rollout.watcher)
        if running is None or not self._has_this_version(running):
            if running and not self._is_worth_releasing(running):
                self._forget(self.template)
                return
            self._store(pack(installed.base, is_model=is_model))
        try:
            self._take_over(running)
        except StoppedError:
            # With its Job another pod would go on.
            if self.job.api("GET", f"jobs/{self.job.name}") is None:
                self._undo()
            raise
        except Exception as error:
            if isinstance(error, CondemnedError):
                with suppress(RequestError):
                    self._remember(error)
            if self._undo() and self.rollout.replaces:
                self._wait_for_old_version()
            raise
        self._settle()
        for line in self.replicas.last_lines().decode(errors="replace").splitlines():
            if line.startswith(f"mlops: {BATCH_HINT}"):
                self.log.say(line.removeprefix("mlops: "))
        time.sleep(INGRESS_DELAY)
        self.log.say("all replicas serve this version")

    def _running(self) -> Json | None:
        """Returns the endpoint's Deployment. It deletes one that a lost pod has left with unstored packages.

        Raises RunError if another release is still storing them.
        """
        deployment: Json | None = self.job.api("GET", self.path)
        owner = _owning_job(deployment) if deployment else None
        if owner is None:
            return deployment
        if self._is_another_live_job(owner):
            self._forget(self.template)
            raise RunError(f"Another release of this endpoint is in progress: {owner['name']}.", _WAIT_FOR_IT)
        self.job.api("DELETE", self.path)
        return None

    def _is_another_live_job(self, owner: Json) -> bool:
        if owner["uid"] == self._own_job()[0]["uid"]:
            return False
        job = self.job.api("GET", f"jobs/{owner['name']}")
        return job is not None and job["metadata"]["uid"] == owner["uid"] and exit_code_of(job) is None

    def _is_worth_releasing(self, running: Json) -> bool:
        """Returns False if this content is served already. Raises RunError if it was rolled back or rejected."""
        own = Content.of(self.template)
        served = Content.of(running["spec"]["template"])
        if own.whole == served.whole:
            if self.rollout.repeats == served.version or not self._is_intact(running):
                return True
            self.log.say(
                f"nothing has changed: this is served already, as version {served.version}. "
                f"To restart its replicas, add --allow-repeat {served.version}"
            )
            if self.rollout.has_checks:
                self.log.say("the requests of --check were not sent, because there is no new version")
            return False
        if error := why_not_again(own, running, self.rollout):
            self._forget(self.template)
            raise error
        return True

    def _remember(self, error: CondemnedError) -> None:
        deployment = self.job.api("GET", self.path)
        if deployment is None:
            return
        served = previous_of(deployment) if self._has_this_version(deployment) else deployment["spec"]["template"]
        if served:
            own = Rejection(Content.of(self.template).withdrawn_for(Content.of(served)), error.why, error.excuse)
            self.job.api("PATCH", self.path, [remembering([*rejections_of(deployment), own])])

    def _is_intact(self, deployment: Json) -> bool:
        template = deployment["spec"]["template"]
        ready = ready_among(Replicas(self.job.api, self.name, version_of(template)).new())
        answers = ready > 0 or sleep_state(deployment) == "asleep"
        has_objects = all(self.job.api("GET", f"{kind}/{self.name}") for kind in self.serving)
        return answers and has_objects and not is_held_back(self.job.api, self.name) and self._is_stored(template)

    def _is_stored(self, template: Json) -> bool:
        notes = template["metadata"]["annotations"]
        folder = posixpath.dirname(notes[STORED])
        present = self.waiting.when_possible(lambda: self.tracking.entries(folder))
        return all(posixpath.basename(notes[key]) in present for key in (STORED, STORED_ENVIRONMENT) if key in notes)

    def _settle(self) -> None:
        """Begins the probation, and deletes the versions that are no longer kept."""
        steps, dropped = settle(self.job.api("GET", self.path), self.rollout, is_replayed=self.replay.has_passed)
        if steps:
            self.job.api("PATCH", self.path, steps)
        for template in dropped:
            self._forget(template)

    def _take_over(self, running: Json | None) -> None:
        history = Counts()
        if running is None:
            self.log.say(f"starting the first version, which may take {self.rollout.start_timeout} s (--start-timeout)")
            self._start_first_version()
        elif not self._has_this_version(running):
            running = wake_served(self.job, self.replicas, self.rollout.start_timeout, self.log.say)
            if self.rollout.replaces:
                self._store_packages()
                self._prefetch()
                self.replay.ask_served(running, self.replicas.old())
                history = self.replicas.counts()
                self.log.say("stopping the old version: the endpoint does not answer until the new one has started")
            else:
                self._try_canary(running)
                self.replay.collect_sample(self.replicas.old())
            self._switch(running)
        else:
            self._resume(running)
        deployment = self.job.api("GET", self.path)
        is_replacing = bool(self.rollout.replaces and deployment and previous_of(deployment))
        if is_replacing:
            adjust(self.job.api, deployment)
        deployment = self.watch.wait_until_ready(self.replicas)
        if not previous_of(deployment):
            self.replay.prepare_first_version()
        if is_replacing or not previous_of(deployment):
            self.watch.try_engine(self.replicas)
            self.replay.judge(self.replicas.new())
        if is_replacing:
            route_only_to(self.job.api, self.name, None)
        self.replay.hand_on_sample(self.replicas.new())
        if is_replacing:
            self.log.say(f"the new version answers, and is watched for up to {self.rollout.trial} s")
            self.watch.judge(self.replicas, None, history, is_replayed=self.replay.has_passed)
        if not self._is_stored(deployment["spec"]["template"]):
            raise RunError("The new version's files were deleted during its release.", "Run `mlops serve` again.")
        start_watcher(self.job.api, self.rollout.watcher)
        self._create(self.serving)
        for kind in ("ingresses", "horizontalpodautoscalers"):
            self.job.api("PATCH", f"{kind}/{self.name}", self.serving[kind])
        conclude(self.job.api, deployment)

    def _resume(self, running: Json) -> None:
        """Goes on after an earlier pod has switched to this version. Raises RunError if that has to be undone."""
        for rejection in rejections_of(running):
            if rejection.content.version == self.job.id:
                raise CondemnedError(rejection.why, excuse=rejection.excuse)
        if self.rollout.replaces and is_held_back(self.job.api, self.name):
            problem = "The release's pod was replaced before the replay, and the old version's answers are lost."
            raise RunError(problem, "Run `mlops serve` again.")
        self.replay.collect_sample(self.replicas.old())

    def _start_first_version(self) -> None:
        """Its Deployment goes with the Job until the packages are stored, even if this pod is killed."""
        # With several replicas the preference would keep them from spreading over the nodes.
        if self.serving["horizontalpodautoscalers"]["spec"]["maxReplicas"] == 1:
            self._prefer_this_node(self.template)
        self._create({"deployments": self.serving["deployments"]}, ownerReferences=self._own_job())
        self._store_packages()
        self._disown_deployment()
        self.replicas.replace_unfetched()

    def _disown_deployment(self) -> None:
        """Lets the Deployment outlive this Job. Raises RunError if it is that of another release."""
        steps = [
            {"op": "test", "path": "/metadata/ownerReferences/0/uid", "value": self._own_job()[0]["uid"]},
            {"op": "remove", "path": "/metadata/ownerReferences"},
        ]
        # The test also fails if the request is repeated because its answer was lost, so the outcome decides.
        with ignoring(422):
            self.job.api("PATCH", self.path, steps)
        deployment = self.job.api("GET", self.path)
        if deployment and (_owning_job(deployment) or not self._has_this_version(deployment)):
            raise RunError("Another release has created this endpoint meanwhile.", _WAIT_FOR_IT)

    def _prefer_this_node(self, template: Json) -> None:
        if self._unstored:
            prefer_nodes(template, [os.environ["NODE"]])

    def _store_packages(self) -> None:
        """Meanwhile a replica on this node starts from its cache. Those on other nodes keep asking the store."""
        if archive := self._unstored:
            self.log.say("storing its packages for this and later versions, which takes minutes with large ones")
            path = self.template["metadata"]["annotations"][STORED_ENVIRONMENT]
            self.waiting.when_possible(lambda: self.tracking.upload(path, archive))
            archive.unlink()
            self._unstored = None

    def _has_this_version(self, deployment: Json) -> bool:
        return version_of(deployment["spec"]["template"]) == self.job.id

    def _store(self, archive: Path) -> None:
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
        # The way back needs the number of replicas too.
        if replaces and (autoscaler := self.job.api("GET", f"horizontalpodautoscalers/{self.name}")):
            scale = {key: autoscaler["spec"][key] for key in ("minReplicas", "maxReplicas")}
            old["metadata"]["annotations"][SCALE] = json.dumps(scale)
        # No caller may reach the new version before its replay.
        route_only_to(self.job.api, self.name, version_of(old) if replaces and self.replay.has_requests else None)
        deadline = self.serving["deployments"]["spec"]["progressDeadlineSeconds"]
        step = {"op": "add", "path": "/spec/progressDeadlineSeconds", "value": deadline}
        notes = [
            annotating(DISPLACED, json.dumps(previous_of(running))),
            withdrawing(withdrawn_from(running), version_of(old)),
        ]
        self.job.api("PATCH", self.path, [*switch(self.template, old, replaces=replaces), step, *notes])

    def _undo(self) -> bool:
        """Returns whether the old version had to be put back."""
        api, previous = self.job.api, None
        now = api("GET", self.path)
        if now and self._has_this_version(now):
            if previous := previous_of(now):
                if self.rollout.replaces:
                    self.replicas.end_new_ones(_GRACE_WHEN_REJECTED)
                steps = switch(previous, template_in(now, DISPLACED), replaces=self.rollout.replaces)
                adjust(api, api("PATCH", self.path, [*steps, annotating(DISPLACED, "")]))
            else:
                for kind in self.serving:
                    api("DELETE", f"{kind}/{self.name}")
                if not self.rollout.keeps_keys:
                    api("DELETE", f"secrets/{self.name}")
        # While rejected replicas end they are not ready, so they get no caller.
        if self.rollout.replaces:
            route_only_to(api, self.name, None)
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
                self.replay.hand_on_sample(self.replicas.old())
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
            with ignoring(409):
                self.job.api("POST", kind, {**manifest, "metadata": {**manifest["metadata"], **metadata}})

    def _own_job(self) -> list[Json]:
        """Returns the owner of what has to go with the release, even if this pod is killed."""
        owner = self.job.pods()[self.job.pod_name]["metadata"]["ownerReferences"][0]
        return [{key: owner[key] for key in ("apiVersion", "kind", "name", "uid")}]

    def _prefetch(self) -> None:
        fetchers = Replicas(self.job.api, f"fetch-{self.job.id}", self.job.id)
        nodes = self.replicas.nodes()
        count = max(min(len(nodes), self.serving["deployments"]["spec"]["replicas"]), 1)
        self.log.say("fetching the new version's files and images, while the old one still answers")
        try:
            deployment = prefetching(fetchers.name, self.template, count, nodes)
            self._create({"deployments": deployment}, ownerReferences=self._own_job())
            self.watch.wait_until_fetched(fetchers, count)
            prefer_nodes(self.template, fetchers.nodes())
        finally:
            self.job.api("DELETE", f"deployments/{fetchers.name}")

    def _try_canary(self, running: Json) -> None:
        name = self.canary["deployments"]["metadata"]["name"]
        canary, is_rejected = Replicas(self.job.api, name, self.job.id), False
        owner = self._own_job()
        try:
            if self.job.has_predecessors:
                self._remove_earlier_canary(canary)
            self.log.say("starting the canary")
            self._prefer_this_node(self.canary["deployments"]["spec"]["template"])
            self._create({kind: self.canary[kind] for kind in ("deployments", "services")}, ownerReferences=owner)
            self._store_packages()
            canary.replace_unfetched()
            self.watch.wait_until_ready(canary)
            self.watch.try_engine(canary)
            self.replay.ask_served(running, self.replicas.old())
            self.replay.judge(canary.new())
            history = self.replicas.counts()
            self._create(self.canary, ownerReferences=owner)
            if self.rollout.holds:
                self.watch.hold(canary, self.replicas, history)
            else:
                self.log.say(f"the canary gets {self.rollout.share}% of the requests, for up to {self.rollout.trial} s")
                self.watch.judge(canary, self.replicas, history, is_replayed=self.replay.has_passed)
        except RunError:
            is_rejected = True
            raise
        finally:
            self._stop_requests_to(canary)
            if is_rejected:
                canary.end_new_ones(_GRACE_WHEN_REJECTED)
            for kind in ("services", "deployments"):
                self.job.api("DELETE", f"{kind}/{name}")

    def _remove_earlier_canary(self, canary: Replicas) -> None:
        """A lost pod may have left one, which asks for archives with other digests than this pod's."""
        self._stop_requests_to(canary)
        self.job.api("DELETE", f"deployments/{canary.name}")
        # Its pods have the labels of the next one's, and would be judged with them.
        for _ in self.job.every(1):
            if not canary.new():
                return

    def _stop_requests_to(self, canary: Replicas) -> None:
        if self.job.api("DELETE", f"ingresses/{canary.name}"):
            time.sleep(INGRESS_DELAY)


def _owning_job(deployment: Json) -> Json | None:
    owners: list[Json] = deployment["metadata"].get("ownerReferences", [])
    return next((owner for owner in owners if owner["kind"] == "Job"), None)
