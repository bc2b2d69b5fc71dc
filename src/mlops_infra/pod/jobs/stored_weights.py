"""What a release does about the weights in the store: it checks the room, and deletes the copies that nothing keeps.

Its notes are empty objects, which a full bucket still accepts. A copy is deleted only if it has two of them: `made`,
which a stored copy may lack, and `dropped`, which those of a stopped endpoint lack.
"""

from __future__ import annotations

import json
import os
import time
from collections.abc import Callable
from contextlib import suppress

from mlops_infra.common.json_types import Json
from mlops_infra.common.sizes import size_text
from mlops_infra.pod.common.api import Api
from mlops_infra.pod.common.job import Job
from mlops_infra.pod.common.run_error import RunError
from mlops_infra.pod.common.s3 import Bucket
from mlops_infra.pod.common.tracking import Tracking
from mlops_infra.pod.common.web import RequestError, unavailable
from mlops_infra.pod.contract.recipe import Weights
from mlops_infra.pod.contract.store_room import USAGE_ROUTE
from mlops_infra.pod.jobs.children import site_settings
from mlops_infra.pod.node_cache.weight_copies import FOLDER, User, names_copy, read_users, teams_as_user

_NOTES = f"{FOLDER}/.notes"
_MADE = "made"
_DROPPED = "dropped"
_DELETING = "deleting"
_LONGEST_DELETION = 60
_LONGEST_WAIT = 180
"""After so many seconds the last request of another pod's deletion has ended too."""
_LONGEST_WAIT_FOR_REPORT = 30
_RECOUNT = 90
"""The seconds within which MLflow's server learns of freed room."""


class StoredWeights:
    """The copies in a namespace's bucket. `before` is the text of the endpoint's Deployment before this release."""

    def __init__(self, weights: Weights | None, before: str, job: Job, say: Callable[[str], None]) -> None:
        self._weights = weights
        self._before = before
        self._cleared_note = ""
        self._job = job
        self._say = say
        self._settings = site_settings()
        self._bucket = Bucket(self._settings.bucket, os.environ, retry_seconds=5)
        self._top = f"s3://{self._settings.bucket}/{FOLDER}/"

    @classmethod
    def of_release(
        cls, weights: Weights | None, deployment: str, job: Job, say: Callable[[str], None]
    ) -> StoredWeights | None:
        """Returns None if no copy in the platform's own store is concerned. Another store may have unknown users."""
        own_store = os.environ.get("MLOPS_OWN_S3")
        if not own_store or os.environ.get("AWS_ENDPOINT_URL") != own_store:
            return None
        before = json.dumps(job.api("GET", f"deployments/{deployment}"))
        return cls(weights, before, job, say) if weights or f"/{FOLDER}/" in before else None

    def prepare_copy(self, tracking: Tracking) -> None:
        """Raises RunError if the store has no room for the new weights, and RequestError while that is unknown."""
        weights = self._weights
        if not weights:
            return
        self._wait_for_deletions()
        freed = self._delete_dropped()
        copy = weights.url.removeprefix(self._top)
        present = self._files_of(copy)
        needed = sum(size for path, size in weights.sizes.items() if present.get(f"{FOLDER}/{copy}/{path}") != size)
        if not needed:
            return
        for seconds in self._job.every(3):
            if not (limits := _exceeded_limits(tracking, needed)):
                break
            if not freed or seconds > _RECOUNT:
                raise RunError(
                    f"The copy of {weights.name} needs {size_text(needed)}, but {' and '.join(limits)}.",
                    "`mlops usage` lists the runs and the copies of weights that can be deleted. Or ask your "
                    f"administrator to raise {' and '.join(limits.values())}.",
                )
        if not present:
            # If this release fails, the copy stays for a second attempt, and goes with a release of other weights.
            self._bucket.touch(f"{_NOTES}/{_MADE}/{copy}")
            self._bucket.touch(f"{_NOTES}/{_DROPPED}/{copy}")

    def keep_copy(self) -> None:
        """Has to succeed before the new weights are served: no later failure may cost them. Raises RequestError."""
        if self._weights and (copy := self._weights.url.removeprefix(self._top)) in self._noted(_DROPPED):
            self._cleared_note = f"{_NOTES}/{_DROPPED}/{copy}"
            self._bucket.delete(self._cleared_note)

    def drop_unserved(self, deployment: str) -> None:
        """Undoes `keep_copy` at a release's end, unless the endpoint has the weights. Only reports a failure."""
        if not (self._weights and self._cleared_note):
            return
        try:
            if self._weights.url not in json.dumps(self._job.api("GET", f"deployments/{deployment}")):
                self._bucket.touch(self._cleared_note)
        except RequestError as error:
            self._report(error)

    def delete_displaced(self, deployment: str) -> None:
        """Deletes the copies that a successful release has pushed out of the kept versions. Only reports a failure."""
        try:
            if (present := self._job.api("GET", f"deployments/{deployment}")) is None:
                return  # The endpoint was stopped meanwhile.
            kept = json.dumps(present)
            for copy in self._noted(_MADE):
                if self._top + copy in kept:
                    self._bucket.delete(f"{_NOTES}/{_DROPPED}/{copy}")
                elif self._top + copy in self._before:
                    self._bucket.touch(f"{_NOTES}/{_DROPPED}/{copy}")
        except RequestError as error:
            self._report(error)
        else:
            self._delete_dropped()

    def _delete_dropped(self) -> int:
        """Returns the bytes that it has freed. After a failure the next release tries again."""
        freed = 0
        own_note = f"{_NOTES}/{_DELETING}/{self._job.pod_name}"
        try:
            if not self._noted(_DROPPED):
                return 0
            deadline = time.monotonic() + _LONGEST_DELETION
            # Before the users are read: a release that is not among them finds this note, and waits.
            self._bucket.touch(own_note)
            try:
                users = self._users()
                for copy in sorted(self._noted(_DROPPED) & self._noted(_MADE)):
                    kinds = {user.kind for user in users if names_copy(user.text, self._top + copy)}
                    if not kinds:
                        freed += self._delete(copy, deadline)
                    elif "deployments" in kinds and "jobs" not in kinds:
                        self._bucket.delete(f"{_NOTES}/{_DROPPED}/{copy}")
            finally:
                self._bucket.delete(own_note)
        except RequestError as error:
            self._report(error)
        return freed

    def _delete(self, copy: str, deadline: float) -> int:
        files = self._files_of(copy)
        for key in (*files, f"{_NOTES}/{_DROPPED}/{copy}", f"{_NOTES}/{_MADE}/{copy}"):
            if time.monotonic() > deadline:
                raise unavailable(f"it has taken more than {_LONGEST_DELETION} s")
            self._bucket.delete(key)
        size = sum(files.values())
        self._say(f"deleted {self._top}{copy} ({size_text(size)}), which no kept version uses")
        return size

    def _users(self) -> list[User]:
        # Only its team can read a team's bucket. The others are open to several namespaces.
        apis = [Api(namespace, retry_seconds=5) for namespace in self._settings.workspace_namespaces]

        def items(kind: str, label: str) -> list[Json]:
            lists = [api("GET", kind, labelSelector=label) for api in apis]
            if None in lists:
                raise unavailable(f"the API does not list the {kind}")
            return [item for found in lists for item in found["items"]]

        teams = [self._teams_from_now_on(apis[0])] if self._settings.namespaces else []
        return [*teams, *read_users(items)]

    def _teams_from_now_on(self, api: Api) -> User:
        """Waits for the keeper's next report: an earlier one may lack an endpoint that a team has just released."""
        now = time.time()
        for seconds in self._job.every(1):
            if seconds > _LONGEST_WAIT_FOR_REPORT:
                break
            with suppress(RequestError):
                return teams_as_user(api, since=now)
        return teams_as_user(api, since=now)

    def _wait_for_deletions(self) -> None:
        pods = self._noted(_DELETING)
        if not pods:
            return
        self._say("waiting while another release deletes unused weights")
        for seconds in self._job.every(1):
            pods &= self._noted(_DELETING)
            if not pods or seconds > _LONGEST_WAIT:
                break
        for pod in pods:
            self._bucket.delete(f"{_NOTES}/{_DELETING}/{pod}")

    def _files_of(self, copy: str) -> dict[str, int]:
        return {entry.key: entry.size for entry in self._bucket.entries(f"{FOLDER}/{copy}/", 1000)}

    def _noted(self, kind: str) -> set[str]:
        prefix = f"{_NOTES}/{kind}/"
        return {entry.key.removeprefix(prefix) for entry in self._bucket.entries(prefix, 1000)}

    def _report(self, error: RequestError) -> None:
        self._say(f"unused weights were not deleted, and `mlops usage` lists them: {error}")


def _exceeded_limits(tracking: Tracking, size: int) -> dict[str, str]:
    """Returns each limit that so many more bytes would exceed, with the setting that raises it."""
    usage = tracking.server.call("GET", USAGE_ROUTE)
    in_quota = usage["in_quota"]
    if in_quota is None and usage["quota"] is not None:
        in_quota = max(usage["quota"] - usage["bucket"], 0)
    limits = {}
    if in_quota is not None and size > in_quota:
        limits[f"the team has {size_text(in_quota)} left"] = "the team's `storage`"
    if usage["in_store"] is not None and size > usage["in_store"]:
        limits[f"the object store has {size_text(usage['in_store'])} left"] = "`ml.volume`, if the disks have room"
    return limits
