"""The parts that a tab can ask for. Each is read by the functions of the commands, and fails by itself."""

from __future__ import annotations

import time
from collections.abc import Callable, Hashable, Iterable, Mapping
from dataclasses import asdict, replace
from functools import lru_cache
from typing import Any

from mlops_infra.client.base.cards import list_cards
from mlops_infra.client.base.gpus import gpu_hours, gpu_queue, read_board
from mlops_infra.client.base.session import Session
from mlops_infra.client.base.storage import storage_of
from mlops_infra.client.page.endpoints import describe_endpoints
from mlops_infra.client.page.files import list_logged, list_saved
from mlops_infra.client.page.history import ended_runs, read_page
from mlops_infra.client.page.log_tail import Logs
from mlops_infra.client.page.metrics import Curve, list_metrics, sweep_rows
from mlops_infra.client.page.reads import FRESH_SECONDS, Read, Reading, Reads
from mlops_infra.client.runs.pod_access import is_allowed
from mlops_infra.client.runs.runs import Run, all_runs, find_run, own_jobs, stop_with_children, under_way
from mlops_infra.client.runs.schedules import list_schedules
from mlops_infra.client.runs.submit import trials_of
from mlops_infra.client.serving.endpoint_state import failed_releases
from mlops_infra.client.serving.weights_usage import list_copies
from mlops_infra.common.json_types import Json
from mlops_infra.pod.common.tracking import experiment_ids
from mlops_infra.pod.contract import load
from mlops_infra.pod.contract.jobs import ID

PATIENCE = 3.0
"""A tab gets an answer after so many seconds, also if the platform has given none."""
_SLOW = 10
_USAGE = 20
"""A tab asks for usage every 30 seconds, and must not get the same figures again."""
_RARE = 60
_MOST_CURVES = 200
_MOST_KNOWN = 10_000


class Parts:
    """The parts for one grant."""

    def __init__(self, session: Session, mlflow_url: str = "") -> None:
        self._session = session
        self._mlflow_url = mlflow_url
        self._reads = Reads()
        self._logs = Logs(session, self._reads)
        self._known: dict[str, Run] = {}
        """The runs as they were last seen. That saves a search for the place of their files."""
        self._curve = lru_cache(_MOST_CURVES)(lambda run, key: Curve(session.tracking, run, key))

    def forget(self) -> None:
        self._reads.clear()
        self._logs = Logs(self._session, self._reads)
        self._known = {}
        self._curve.cache_clear()

    def grant(self) -> Reading:
        def read() -> Json:
            login = self._session.login
            return {
                "person": login.person,
                "platform": login.platform,
                "namespace": self._session.namespace,
                "team": login.team,
                "expires": login.expires,
                "mlflow_url": self._mlflow_url or login.mlflow_url,
                "has_queue": self._session.settings.has_queue,
                "can_stop": self._may("delete", group="batch", resource="jobs"),
            }

        return self._reading("grant", read, _RARE)

    def runs(self) -> Reading:
        """`runs` are those of `mlops ps`, where a sweep stands for the runs `in_sweeps`."""
        reading = self._present().reading(PATIENCE)
        if reading.data is None:
            return reading
        listed = {run.id: run for run in under_way(list(reading.data.values()))}
        others = [run for run in reading.data.values() if not run.has_ended and run.id not in listed]
        failed = failed_releases(reading.data.values())
        data = {
            "runs": list(map(_run_shape, listed.values())),
            "in_sweeps": list(map(_run_shape, others)),
            "failed_releases": [asdict(release) | {"endpoint": name} for name, release in failed.items()],
        }
        return replace(reading, data=data)

    def history(self, text: str, cursor: str) -> Reading:
        def read() -> Any:
            page = read_page(self._session.tracking, self._experiments(), text, cursor)
            self._remember(run for run in page.runs if run.id not in self._known)
            return page

        def shape(page: Any, present: Mapping[str, Run]) -> Json:
            runs = [_run_shape(run) | {"seconds": page.seconds.get(run.id)} for run in ended_runs(page, present)]
            return {"runs": runs, "older": page.older}

        return self._with_present(self._reads.get(("history", text, cursor), read, 5), shape)

    def cards(self) -> Reading:
        return self._reading("cards", lambda: asdict(list_cards(self._session, self._board())))

    def queue(self) -> Reading:
        def read() -> Json:
            # If Kueue's sidecar has stopped, its last queue can still be read.
            board = self._board()
            published = board.get("time")
            is_silent = published is not None and time.time() - published > load.FRESH_SECONDS
            return gpu_queue(self._session, self._jobs(), board) | {"silent_since": published if is_silent else None}

        return self._reading("queue", read)

    def schedules(self) -> Reading:
        return self._reading("schedules", lambda: _shapes(list_schedules(self._session)))

    def endpoints(self) -> Reading:
        return self._reading("endpoints", lambda: describe_endpoints(self._session))

    def hours(self, days: int) -> Reading:
        def read() -> Json:
            since, hours = gpu_hours(self._session, days)
            return {"since": since, "hours": _shapes(hours)}

        return self._reading(("hours", days), read, _USAGE)

    def storage(self) -> Reading:
        def read() -> Json:
            storage = storage_of(self._session)
            return asdict(storage) | {"shares": storage.shares, "notices": storage.notices}

        return self._reading("storage", read, _USAGE)

    def weights(self) -> Reading:
        return self._reading("weights", lambda: _shapes(list_copies(self._session)), _USAGE)

    def run(self, id_: str) -> Reading:
        reading = self._run(id_).reading(PATIENCE)
        return replace(reading, data=reading.data and _run_shape(reading.data))

    def log(self, id_: str, name: str) -> Reading:
        def read() -> Json:
            run = self.known_run(id_)
            may_connect = not run.has_ended and self._may("create", resource="pods", subresource="portforward")
            return self._logs.read(run, name, may_connect=may_connect)

        return self._of_run(id_, ("log", name), read, 0.5)

    def metrics(self, id_: str) -> Reading:
        def read() -> Json:
            return list_metrics(self._session.tracking, self._experiments(), self.known_run(id_))

        return self._of_run(id_, "metrics", read, _SLOW)

    def points(self, mlflow_run: str, key: str, last: str) -> Reading:
        """`last` changes with the metric's last point. Until then, the points are not read again."""
        return self._reading(("points", mlflow_run, key, last), lambda: self._curve(mlflow_run, key).read(), 300)

    def files(self, id_: str) -> Reading:
        return self._of_run(id_, "files", lambda: list_saved(self._session, self.known_run(id_)), _SLOW)

    def logged(self, id_: str) -> Reading:
        def read() -> list[Json]:
            return list_logged(self._session.tracking, self._experiments(), self.known_run(id_))

        return self._of_run(id_, "logged", read, _SLOW)

    def trials(self, id_: str) -> Reading:
        read = self._reads.get(("trials", id_), lambda: trials_of(self._session, self.known_run(id_)), _SLOW)
        return self._with_present(read, sweep_rows)

    def stop(self, id_: str) -> list[Json]:
        """Stops a run with those that it has started. Their last files are saved afterwards."""
        stopped = stop_with_children(self._session, find_run(self._session, id_))
        self._reads.clear()
        return _shapes(stopped)

    def known_run(self, id_: str) -> Run:
        run: Run = self._known.get(id_) or self._run(id_).result()
        return run

    def _reading(self, key: Hashable, work: Callable[[], Any], fresh_seconds: float = FRESH_SECONDS) -> Reading:
        return self._reads.get(key, work, fresh_seconds).reading(PATIENCE)

    def _of_run(self, id_: str, part: Hashable, work: Callable[[], Any], fresh_seconds: float) -> Reading:
        has_ended = self._has_ended(id_)
        return self._reading((id_, part, has_ended), work, _SLOW if has_ended else fresh_seconds)

    def _with_present(self, read: Read, shape: Callable[[Any, Mapping[str, Run]], Any]) -> Reading:
        """Adds what the Jobs tell to what MLflow has. Without them, MLflow's part is still shown."""
        present = self._present().reading(PATIENCE)
        reading = read.reading(PATIENCE)
        if reading.data is None:
            return reading
        data = shape(reading.data, present.data or {})
        return Reading(data, reading.time, reading.error or present.error, reading.is_late or present.is_late)

    def _has_ended(self, id_: str) -> bool:
        run = self._known.get(id_)
        return run is not None and run.has_ended

    def _remember(self, runs: Iterable[Run]) -> dict[str, Run]:
        by_id = {run.id: run for run in runs}
        if len(self._known) > _MOST_KNOWN:
            self._known = {}
        self._known.update(by_id)
        return by_id

    def _jobs(self) -> list[Json]:
        jobs: list[Json] = self._reads.get("jobs", lambda: own_jobs(self._session)).result()
        return jobs

    def _board(self) -> Json:
        board: Json = self._reads.get("board", lambda: read_board(self._session)).result()
        return board

    def _present(self) -> Read:
        """The runs of `mlops ps --all`, by id."""
        return self._reads.get("runs", lambda: self._remember(all_runs(self._session, self._jobs(), self._board())))

    def _run(self, id_: str) -> Read:
        def read() -> Run:
            found = all_runs(self._session, self._session.items("jobs", f"{ID}={id_}"))
            run = next((run for run in found if run.id == id_), None) or find_run(self._session, id_)
            self._remember([run])
            return run

        return self._reads.get(("run", id_), read, _SLOW if self._has_ended(id_) else FRESH_SECONDS)

    def _experiments(self) -> list[str]:
        ids: list[str] = self._reads.get("experiments", lambda: experiment_ids(self._session.tracking), _SLOW).result()
        return ids

    def _may(self, verb: str, **resource: str) -> bool:
        def read() -> bool:
            return is_allowed(self._session, verb, **resource)

        return bool(self._reads.get(("may", verb, *resource.values()), read, _RARE).result())


def _run_shape(run: Run) -> Json:
    return asdict(run) | {"work": run.work}


def _shapes(items: Iterable[Any]) -> list[Json]:
    return list(map(asdict, items))
