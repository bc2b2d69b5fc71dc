"""One time of a schedule: it starts the run, waits for it, and ends as it does. So the CronJob knows the result."""

from __future__ import annotations

import base64
import os
import signal
import sys
import time
from dataclasses import replace
from datetime import datetime
from pathlib import Path

from mlops_infra.common.json_types import Json
from mlops_infra.pod.common.api import Api
from mlops_infra.pod.common.job import refuse_missing_images
from mlops_infra.pod.common.run_error import RunError
from mlops_infra.pod.common.text import say
from mlops_infra.pod.common.tracking import EXIT_CODE, Tracking, tags_of
from mlops_infra.pod.common.web import RequestError
from mlops_infra.pod.contract.jobs import (
    ID,
    IS_SEEN,
    PARENT,
    SCHEDULE,
    SCHEDULE_TAG,
    STARTS,
    TIMED_OUT,
    WAS_STOPPED,
    exit_code_of,
    has_ended,
    why_stopped_as_idle,
)
from mlops_infra.pod.contract.names import ORDER_FILE, RESULT, SCHEDULE_LOGIN, job_name_of
from mlops_infra.pod.contract.order import Order, Result
from mlops_infra.pod.contract.store_needs import UnreadableNeedsError
from mlops_infra.pod.contract.team_values import TEAM_SECRETS, names_of_team, values_in
from mlops_infra.pod.jobs.children import Launcher, recorded, stop_jobs, without_origin
from mlops_infra.pod.jobs.images import ImageUnknownError
from mlops_infra.pod.jobs.last_files import unsaved_runs
from mlops_infra.pod.jobs.retention import CRON_JOB_TAG, SUCCESS_TAG, remove_outdated_files
from mlops_infra.pod.jobs.schedule import (
    BY_HAND,
    HAS_STARTED,
    age_order,
    cron_job_name,
    order_in,
    run_id_of,
    secret_name,
)
from mlops_infra.pod.jobs.variables import texts_of, with_values_from

_PAUSE = 3
_PAUSE_AFTER_LOOKUP = 30


class Starter:
    """The pod of one time. A later pod of its Job finds the run by its id."""

    def __init__(self, order: Order, own: Json, api: Api, tracking: Tracking) -> None:
        assert order.recipe.timetable
        self._order, self._own, self._api, self._tracking = order, own, api, tracking
        self._name, self._id = order.recipe.name, run_id_of(own)
        self._job_name = job_name_of("run", self._id)
        self._deadline = _creation_of(own) + order.recipe.timetable.deadline
        self._has_started, self._obstacle = HAS_STARTED in own["metadata"].get("annotations", {}), ""
        self._has_seen_job = False
        self._result: Result | None = None
        self._keep_last = order.recipe.timetable.keep_last
        self._cron_job = next((owner["uid"] for owner in own["metadata"].get("ownerReferences", ())), "none")

    def result(self) -> Result | None:
        """Waits for the end of the run, and of all that it has started. Returns None if this time is not wanted."""
        while time.time() < self._deadline:
            try:
                if not self._has_started and not self._start_if_wanted():
                    return None
                if self._has_started and (result := self._final_result()):
                    return result
            except ImageUnknownError as error:
                self._wait_for(error.problem)
                time.sleep(_PAUSE_AFTER_LOOKUP)
            except RunError as error:
                stop_jobs(self._api, self._tracking, self._unfinished())
                return Result(1, error.problem, error.remedy)
            except RequestError as error:
                if 400 <= error.status < 500 and error.status not in (401, 429):
                    return Result(1, f"A request has failed: {error}")
                self._wait_for(f"A request has failed: {error}")
            time.sleep(_PAUSE)
        if self._has_started:
            self._end_runs()
        return Result(TIMED_OUT, f"It has not ended within its deadline. {self._obstacle}".strip())

    def remove_older_files(self, result: Result) -> None:
        """Applies `--keep-last`. If that fails the result stays as it is, and the next time makes up for it."""
        if not self._keep_last or not self._has_started:
            return
        try:
            if own := self._recorded():
                if not result.exit_code:
                    self._tracking.post("runs/set-tag", run_id=own["info"]["run_id"], key=SUCCESS_TAG, value="true")
                remove_outdated_files(self._api, self._tracking, self._name, self._cron_job, self._keep_last)
        except (RequestError, UnreadableNeedsError) as error:
            say(f"the files of older runs were not removed: {error}")

    def _recorded(self) -> Json | None:
        return recorded(self._tracking, self._order.identity.experiment_id, self._id)

    def _final_result(self) -> Result | None:
        """Returns None until the run and its inner runs have ended, and their nodes have saved what they can."""
        self._result = self._result or self._result_of_run()
        if not self._result or self._unfinished():
            return None
        inner = self._api("GET", "jobs", labelSelector=f"{PARENT}={self._id}")["items"]
        unsaved = unsaved_runs(self._api, {self._id, *(job["metadata"]["labels"][ID] for job in inner)})
        if unsaved is None:
            self._wait_for("It has waited for its last files to be saved.")
            return None
        if self._result.exit_code:
            return self._result
        if unsaved:
            id_ = min(unsaved)
            return Result(1, f"Not all results of {id_} were saved: {unsaved[id_]}.", "mlops ps")
        return self._unnoticed_failure(inner) or self._result

    def _end_runs(self) -> None:
        """The run ends as after --time, so it says why. That limit does not count while a Job waits in the queue."""
        others = []
        for job in self._unfinished():
            name = job["metadata"]["name"]
            if name == self._job_name and not job["spec"].get("suspend"):
                self._api("PATCH", f"jobs/{name}", {"spec": {"activeDeadlineSeconds": 1}})
            else:
                others.append(job)
        stop_jobs(self._api, self._tracking, others)

    def _result_of_run(self) -> Result | None:
        """Raises RunError if the run cannot get its image."""
        if job := self._api("GET", f"jobs/{self._job_name}"):
            self._has_seen_job = True
            if (code := exit_code_of(job)) is not None:
                return Result.of_job(job) or Result(code, why_stopped_as_idle(job))
            if not job["spec"].get("suspend") and not job["status"].get("ready"):
                refuse_missing_images(self._api("GET", "pods", labelSelector=f"{ID}={self._id}")["items"])
            return None
        # A stopped program may tell MLflow that it has finished, so only that of an expired Job is believed.
        run = None if self._has_seen_job else self._recorded()
        if run and run["info"]["status"] in ("FINISHED", "FAILED"):
            return Result(int(tags_of(run).get(EXIT_CODE, run["info"]["status"] == "FAILED")))
        return Result(1, WAS_STOPPED)

    def _unnoticed_failure(self, inner: list[Json]) -> Result | None:
        """Returns that of an inner run for which the script has not waited."""
        for job in inner:
            if (code := exit_code_of(job)) and IS_SEEN not in job["metadata"]["annotations"]:
                id_ = job["metadata"]["labels"][ID]
                ending = "was stopped" if why_stopped_as_idle(job) else "has failed"
                return Result(code, f"The detached run {id_} {ending}.", f"mlops logs {id_}")
        return None

    def _start_if_wanted(self) -> bool:
        """Starts the run when it is its turn. Returns False if the schedule was paused, changed or removed."""
        if not self._api("GET", f"jobs/{self._job_name}"):
            own_secret = self._api("GET", f"secrets/{secret_name(self._order)}")
            if not own_secret or not self._is_wanted(since=_creation_of(own_secret)):
                return False
            if other := self._predecessor():
                self._wait_for(f"It has waited for {other}.")
                return True
            if (login := self._api("GET", f"secrets/{SCHEDULE_LOGIN}")) is None:
                raise RequestError("", 404, f"the Secret {SCHEDULE_LOGIN} is missing")
            tags = without_origin(self._order.recipe.tags) | {SCHEDULE_TAG: self._name, CRON_JOB_TAG: self._cron_job}
            launcher = Launcher(self._order, self._api, self._tracking)
            image = launcher.newest_image(self._id, seconds=max(int(self._deadline - time.time()), 1))
            recipe = replace(self._order.recipe, kind="run", timetable=None, tags=tags, image=image)
            secret = login["data"] | own_secret.get("data", {}) | self._secrets_of_team()
            launcher.start(self._id, with_values_from(recipe, texts_of(own_secret)), secret)
            say(f"started {self._id}")
        self._api(
            "PATCH", f"jobs/{self._own['metadata']['name']}", {"metadata": {"annotations": {HAS_STARTED: "true"}}}
        )
        self._has_started, self._obstacle = True, ""
        return True

    def _secrets_of_team(self) -> dict[str, str]:
        """Returns the present values of those that the schedule takes, as a Secret's data. Raises RunError."""
        data = {}
        stored = values_in(self._api("GET", f"secrets/{TEAM_SECRETS}"))
        for name in names_of_team(self._order.recipe.tags):
            if name not in stored:
                raise RunError(f"The team's secret {name} was removed.", f"mlops secret set {name}")
            data[name] = base64.b64encode(stored[name].value.encode()).decode()
        return data

    def _is_wanted(self, *, since: float) -> bool:
        """`since` is the time of the schedule's last change."""
        cron_job = self._api("GET", f"cronjobs/{cron_job_name(self._name)}")
        if cron_job is None or order_in(cron_job).identity.id != self._order.identity.id:
            return False
        if BY_HAND in self._own["metadata"].get("annotations", {}):
            return True
        # Kubernetes ends the name with the time in minutes. With new times it makes up for one from before the change.
        planned = 60 * int(self._own["metadata"]["name"].rpartition("-")[2])
        return planned >= since and not cron_job["spec"].get("suspend")

    def _predecessor(self) -> str:
        """Returns the name of what has to end first. A CronJob knows only the Jobs that it has made itself."""
        starters = [job for job in self._labelled("jobs", STARTS) if age_order(job) < age_order(self._own)]
        earlier = [job for job in starters if exit_code_of(job) is None]
        # The pod of a stopped run outlasts its Job.
        pods = [pod for pod in self._labelled("pods", SCHEDULE) if not has_ended(pod)]
        return next((other["metadata"]["name"] for other in (*self._unfinished(), *pods, *earlier)), "")

    def _unfinished(self) -> list[Json]:
        return [job for job in self._labelled("jobs", SCHEDULE) if exit_code_of(job) is None]

    def _labelled(self, kind: str, label: str) -> list[Json]:
        return list(self._api("GET", kind, labelSelector=f"{label}={self._name}")["items"])

    def _wait_for(self, obstacle: str) -> None:
        if obstacle != self._obstacle:
            say(obstacle)
        self._obstacle = obstacle


def _creation_of(resource: Json) -> float:
    return datetime.strptime(resource["metadata"]["creationTimestamp"], "%Y-%m-%dT%H:%M:%S%z").timestamp()


def run(order: Order, job_name: str, api: Api, tracking: Tracking) -> int:
    path = f"jobs/{job_name}"
    if (own := api("GET", path)) is None:
        return 1
    starter = Starter(order, own, api, tracking)
    result = Result.of_job(own) or starter.result()
    if result is None:
        # This time has been neither a success nor a failure.
        api("DELETE", path, propagationPolicy="Background")
        return 1
    starter.remove_older_files(result)
    patch: Json = {"metadata": {"annotations": {RESULT: result.to_json()}}}
    if result.exit_code:
        patch["spec"] = {"backoffLimit": 0}
    api("PATCH", path, patch)
    return result.exit_code


if __name__ == "__main__":
    # The first process of a container ignores a signal without a handler. The run goes on.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(128 + signal.SIGTERM))
    own_order = Order.from_json(Path(ORDER_FILE).read_text("utf-8"))
    own_api = Api(os.environ["NAMESPACE"], retry_seconds=3600)
    sys.exit(run(own_order, os.environ["JOB"], own_api, Tracking(os.environ, retry_seconds=10)))
