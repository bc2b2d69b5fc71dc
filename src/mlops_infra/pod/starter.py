"""One time of a schedule: it starts the run, waits for it, and ends as it does. So the CronJob knows the result."""

from __future__ import annotations

import os
import signal
import sys
import time
from dataclasses import replace
from datetime import datetime
from pathlib import Path

from .api import Api
from .children import Launcher, derived_id, recorded, stop_job, without_origin
from .contract import ORDER_FILE, RESULT, SCHEDULE_LOGIN, Order, Result
from .job import SCHEDULE, SCHEDULE_TAG, TIMED_OUT, exit_code_of
from .schedule import BY_HAND, STARTS, cron_job_name, order_in, secret_name
from .text import say
from .tracking import EXIT_CODE, Tracking, tags_of
from .web import Json, RequestError

_PAUSE = 3


def run_id_of(starter: Json) -> str:
    """Returns the id of the run that the Job of a starter has started, or will start."""
    return derived_id(starter["metadata"]["uid"])


def age_order(job: Json) -> tuple[str, str]:
    return job["metadata"]["creationTimestamp"], job["metadata"]["name"]


class Starter:
    """The pod of one time. A later pod of its Job finds the run by its id."""

    def __init__(self, order: Order, own: Json, api: Api, tracking: Tracking) -> None:
        assert order.recipe.timetable
        self._order, self._own, self._api, self._tracking = order, own, api, tracking
        self._name, self._id = order.recipe.name, run_id_of(own)
        created = datetime.strptime(own["metadata"]["creationTimestamp"], "%Y-%m-%dT%H:%M:%S%z")
        self._deadline = created.timestamp() + order.recipe.timetable.deadline
        self._obstacle = ""

    def result(self) -> Result | None:
        """Waits for the end of the run. Returns None if the schedule was paused or removed before that began."""
        while True:
            job = self._api("GET", f"jobs/run-{self._id}")
            if job and (code := exit_code_of(job)) is not None:
                return Result.of_job(job) or Result(code)
            if time.time() > self._deadline:
                if job:
                    stop_job(self._api, self._tracking, job)
                return Result(TIMED_OUT, f"It has not ended within its deadline. {self._obstacle}".strip())
            if not job:
                try:
                    if result := self._recorded_result():
                        return result
                    if not self._start_if_wanted():
                        return None
                except RequestError as error:
                    if 400 <= error.status < 500 and error.status not in (401, 429):
                        return Result(1, f"It could not be started: {error}")
                    self._wait_for(f"It could not be started: {error}")
            time.sleep(_PAUSE)

    def _recorded_result(self) -> Result | None:
        """Returns the result of a run without a Job, if it has had one."""
        run = recorded(self._tracking, self._order.identity.experiment_id, self._id)
        if run is None or run["info"]["status"] == "RUNNING":
            return None
        if EXIT_CODE in (tags := tags_of(run)):
            return Result(int(tags[EXIT_CODE]))
        return Result(0) if run["info"]["status"] == "FINISHED" else Result(1, "It was stopped.")

    def _start_if_wanted(self) -> bool:
        """Starts the run when it is its turn, as the schedule is now. Returns False if it is no longer wanted."""
        cron_job = self._api("GET", f"cronjobs/{cron_job_name(self._name)}")
        is_by_hand = BY_HAND in self._own["metadata"].get("annotations", {})
        if cron_job is None or (cron_job["spec"].get("suspend") and not is_by_hand):
            return False
        if other := self._predecessor():
            self._wait_for(f"It has waited for {other}.")
            return True
        order = order_in(cron_job)
        if order.identity.id != self._order.identity.id:
            # The schedule was changed meanwhile, perhaps by another release. Its own starter has to do this.
            self._api("POST", "jobs", extra_starter(cron_job))
            return False
        secret = {}
        for name in (SCHEDULE_LOGIN, secret_name(order)):
            if (found := self._api("GET", f"secrets/{name}")) is None:
                raise RequestError("", 404, f"the Secret {name} is missing")
            secret |= found.get("data", {})
        tags = without_origin(order.recipe.tags) | {SCHEDULE_TAG: self._name}
        recipe = replace(order.recipe, kind="run", timetable=None, tags=tags)
        Launcher(order, self._api, self._tracking).start(self._id, recipe, secret)
        say(f"started {self._id}")
        self._obstacle = ""
        return True

    def _predecessor(self) -> str:
        """Returns the name of a Job of this schedule that has to end first. A CronJob knows only those it has made."""
        starters, runs = (
            self._api("GET", "jobs", labelSelector=f"{label}={self._name}")["items"] for label in (STARTS, SCHEDULE)
        )
        earlier = [job for job in starters if age_order(job) < age_order(self._own)]
        return next((job["metadata"]["name"] for job in (*runs, *earlier) if exit_code_of(job) is None), "")

    def _wait_for(self, obstacle: str) -> None:
        if obstacle != self._obstacle:
            say(obstacle)
        self._obstacle = obstacle


def extra_starter(cron_job: Json) -> Json:
    """Returns the Job of a starter outside the timetable."""
    template, about = cron_job["spec"]["jobTemplate"], cron_job["metadata"]
    owner = {
        "apiVersion": "batch/v1",
        "kind": "CronJob",
        "name": about["name"],
        "uid": about["uid"],
        "controller": True,
    }
    metadata = {
        "name": f"{about['name']}-{int(time.time())}",
        "labels": template["metadata"]["labels"],
        "annotations": {BY_HAND: "manual"},
        "ownerReferences": [owner],
    }
    return {"apiVersion": "batch/v1", "kind": "Job", "metadata": metadata, "spec": template["spec"]}


def run(order: Order, job_name: str, api: Api, tracking: Tracking) -> int:
    path = f"jobs/{job_name}"
    if (own := api("GET", path)) is None:
        return 1
    result = Result.of_job(own) or Starter(order, own, api, tracking).result()
    if result is None:
        # This time has been neither a success nor a failure.
        api("DELETE", path, propagationPolicy="Background")
        return 1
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
