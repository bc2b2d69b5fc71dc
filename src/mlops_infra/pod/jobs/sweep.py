"""Starts the runs of a sweep, a few at a time, so a laptop may be closed meanwhile."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace

from mlops_infra.common.json_types import Json
from mlops_infra.pod.common.api import path_of
from mlops_infra.pod.common.informer import Informer
from mlops_infra.pod.common.job import Job, StoppedError, refuse_missing_images
from mlops_infra.pod.common.log import Log
from mlops_infra.pod.common.run_error import RunError
from mlops_infra.pod.common.tracking import Tracking
from mlops_infra.pod.common.wait_for_platform import Waiting
from mlops_infra.pod.common.web import RequestError
from mlops_infra.pod.contract.jobs import ID, PARENT, PARENT_TAG, PROGRESS, exit_code_of, why_stopped_as_idle
from mlops_infra.pod.contract.order import Order
from mlops_infra.pod.jobs.children import Launcher, derived_id
from mlops_infra.pod.jobs.last_files import unsaved_runs
from mlops_infra.pod.jobs.trials import NOT_STARTED, Trial, read_trials, table_of, title_of, with_values

_STOPPED = -1
"""In place of the exit code of a run that was stopped, by somebody or for its idle GPUs."""
_IMAGES_CHECKED_EVERY = 15


def _ended(trial: Trial, code: int) -> Trial:
    """Returns a trial with the result that the sweep has seen. MLflow learns it only when the files are saved."""
    if code == _STOPPED:
        return replace(trial, state="stopped")
    return replace(trial, state="failed" if code else "finished", exit_code=code)


def _id_and_code(job: Json) -> tuple[str, int | None]:
    """Returns the id of a Job's run, and its exit code if it has ended."""
    return job["metadata"]["labels"][ID], _STOPPED if why_stopped_as_idle(job) else exit_code_of(job)


class RunningSweep:
    """One pod of a sweep. A later one finds the runs of the earlier ones by their ids."""

    def __init__(self, order: Order, job: Job, tracking: Tracking, waiting: Waiting, log: Log) -> None:
        assert order.recipe.sweep
        self._order, self._job, self._tracking, self._waiting, self._log = order, job, tracking, waiting, log
        self._sweep, self._launcher = order.recipe.sweep, Launcher(order, job.api, tracking)
        self._values = {derived_id(job.id, number): values for number, values in enumerate(self._sweep.values)}
        self._started, self._codes = set[str](), dict[str, int]()
        self._seen: set[str] = set()
        """The runs whose Jobs this pod has seen. An ended Job stays for a day."""
        self._progress, self._next_check = "", float(_IMAGES_CHECKED_EVERY)
        self._unrecorded: set[str] = set()
        """The runs that MLflow certainly has no record of."""
        self._selector = f"{PARENT}={job.id}"
        self._jobs = Informer(job.api, path_of(job.api.namespace, "jobs"), _id_and_code, labelSelector=self._selector)

    def run(self, save_log: Callable[[], None]) -> None:
        """Returns when all runs have ended. Raises RunError unless all have succeeded."""
        # Its runs must not be left without a successor because the API is away.
        self._job.api.server.retry_seconds = 3600
        if self._job.has_predecessors:
            self._log.say("resuming with the runs that have already started")
        self._jobs.start()
        try:
            self._start_all(save_log)
        finally:
            self._jobs.stop()
        for id_, why in self._wait_for_last_files(save_log).items():
            self._codes[id_] = self._codes[id_] or 1
            self._log.say(f"{id_}: {why}")
        trials = self._read_trials()
        for trial in trials:
            if trial.exit_code and not self._codes[trial.id]:  # The note about its lost files is gone.
                self._codes[trial.id] = trial.exit_code
        self._log.add(table_of([_ended(trial, self._codes[trial.id]) for trial in trials]).encode())
        if failed := [id_ for id_, code in self._codes.items() if code]:
            remedy = f"`mlops logs {failed[0]}` shows why. To repeat those: mlops run --again {self._job.id}"
            raise RunError(f"Runs that have failed or were stopped: {len(failed)} of {len(self._codes)}.", remedy)

    def _start_all(self, save_log: Callable[[], None]) -> None:
        """Starts a run whenever there is room, until all have ended."""
        self._unrecorded = {trial.id for trial in self._read_trials() if trial.state == NOT_STARTED}
        for seconds in self._job.every(0):
            has_run_ended = self._note_ends()
            room = self._sweep.at_most - len(self._started - self._codes.keys())
            for id_ in [id_ for id_ in self._values if id_ not in self._started][: max(room, 0)]:
                self._start(id_)
            if has_run_ended:
                save_log()
            if len(self._codes) == len(self._values):
                return
            self._check_images(seconds)
            self._tell_progress()
            self._jobs.wait(1)

    def _read_trials(self) -> list[Trial]:
        return self._waiting.when_possible(lambda: read_trials(self._tracking, self._job.id, self._sweep.values))

    def _wait_for_last_files(self, save_log: Callable[[], None]) -> dict[str, str]:
        """Says by id which runs have files that are lost or wait for room."""
        looks = 0
        while (unsaved := unsaved_runs(self._job.api, self._values)) is None:
            looks += 1
            if looks == 10:
                self._tell_progress()
                self._log.say("waiting until the last files of its runs are saved")
                save_log()
            self._job.sleep(min(looks / 5, 5))
        return unsaved

    def _codes_of_jobs(self) -> dict[str, int | None]:
        """Returns by id how the Jobs have ended. A run under way is missing only if its Job is gone."""
        try:
            codes = dict(self._jobs.current())
        except RequestError:
            return self._read_codes(self._selector)
        if missing := self._started - self._codes.keys() - codes.keys():
            # The watch may not have delivered them yet.
            codes |= self._read_codes(f"{ID} in ({','.join(sorted(missing))})")
        return codes

    def _read_codes(self, selector: str) -> dict[str, int | None]:
        return dict(map(_id_and_code, self._job.api("GET", "jobs", labelSelector=selector)["items"]))

    def _note_ends(self) -> bool:
        """Returns whether a run has ended since the last call."""
        codes = self._codes_of_jobs()
        self._started |= codes.keys() & self._values.keys()
        known = len(self._codes)
        # Their programs may still tell MLflow that they have finished.
        codes = dict.fromkeys(self._seen - self._codes.keys(), _STOPPED) | codes
        self._seen |= codes.keys()
        if gone := self._started - codes.keys() - self._codes.keys():
            # Somebody has stopped them at once, or their Jobs have expired before this pod started.
            for trial in self._read_trials():
                if trial.id in gone:
                    codes[trial.id] = 0 if trial.state == "finished" else trial.exit_code or _STOPPED
        for id_ in self._values:
            if id_ not in self._codes and (code := codes.get(id_)) is not None:
                self._codes[id_] = code
                ending = {0: "has finished", _STOPPED: "was stopped"}.get(code, f"has failed with {code}")
                self._log.say(f"{id_} ({title_of(self._values[id_])}) {ending}")
        return len(self._codes) > known

    def _check_images(self, seconds: float) -> None:
        """Raises RunError. Nobody else watches these runs, and all have the same image."""
        if seconds >= self._next_check and (under_way := self._under_way()):
            self._next_check = seconds + _IMAGES_CHECKED_EVERY
            refuse_missing_images(self._job.api("GET", "pods", labelSelector=f"{ID} in ({under_way})")["items"])

    def _under_way(self) -> str:
        """Returns their ids, as a selector lists them."""
        return ",".join(sorted(self._started - self._codes.keys()))

    def _start(self, id_: str) -> None:
        # `mlops login` may have renewed it. It goes with the Job when the sweep is stopped.
        secret = self._job.api("GET", f"secrets/{self._job.name}")
        if secret is None or self._job.stopping.is_set():
            raise StoppedError
        values, parent = self._values[id_], self._order.identity
        recipe = with_values(self._order.recipe, values)
        recipe = replace(recipe, tags=recipe.tags | {PARENT_TAG: parent.id, "mlflow.parentRunId": parent.run})

        def attempt() -> None:
            is_new = id_ in self._unrecorded
            self._unrecorded.discard(id_)
            self._launcher.start(id_, recipe, secret["data"], title_of(values), is_new=is_new)

        self._waiting.when_possible(attempt)
        self._started.add(id_)

    def _tell_progress(self) -> None:
        progress = f"{len(self._codes)} of {len(self._values)} have ended"
        if failed := sum(code != 0 for code in self._codes.values()):
            progress += f", {failed} of them unsuccessfully"
        progress += f"; {len(self._started) - len(self._codes)} are active"
        if progress != self._progress:
            self._job.api("PATCH", f"jobs/{self._job.name}", {"metadata": {"annotations": {PROGRESS: progress}}})
            self._progress = progress
