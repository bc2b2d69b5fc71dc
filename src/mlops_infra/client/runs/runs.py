"""Runs as they are now: from their Jobs, and from MLflow once the Job is gone."""

from __future__ import annotations

import itertools
import json
import re
import time
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import suppress
from dataclasses import asdict, dataclass, replace
from datetime import UTC, datetime

from mlops_infra.client.base.login import outer_run
from mlops_infra.client.base.run_options import is_run_name
from mlops_infra.client.base.session import Session
from mlops_infra.client.runs.missing_model import NOT_FOUND, missing_model_error
from mlops_infra.client.runs.run_load import load_fields
from mlops_infra.client.runs.waiting_files import is_silent, most_pressing, notes_by_run, remedy_for
from mlops_infra.client.runs.waiting_jobs import why_jobs_wait
from mlops_infra.common.durations import span_text
from mlops_infra.common.json_types import Json
from mlops_infra.common.threads import in_background
from mlops_infra.errors import InfraError, UsageError
from mlops_infra.pod.common.tracking import (
    EXIT_CODE,
    IDLE_TAG,
    PROBLEM_TAG,
    REMEDY_TAG,
    Tracking,
    artifact_path,
    experiment_ids,
    tags_of,
)
from mlops_infra.pod.common.web import RequestError
from mlops_infra.pod.contract.endpoints import ENDPOINT, HELD, PROMOTED
from mlops_infra.pod.contract.jobs import (
    ID,
    PARENT_TAG,
    PROGRESS,
    TIMED_OUT,
    WAITS,
    failure_of,
    has_ended,
    has_job_ended,
    is_final,
    why_stopped_as_idle,
)
from mlops_infra.pod.contract.names import ABOUT, ORDER
from mlops_infra.pod.contract.notes import Note, read_notes
from mlops_infra.pod.contract.order import Result
from mlops_infra.pod.contract.recipe import WITH_PROGRAM
from mlops_infra.pod.contract.store_needs import UNFINISHED_PODS
from mlops_infra.pod.jobs.children import stop_children
from mlops_infra.pod.jobs.objects import GRACE

ENDPOINT_TAG, RESUMES_TAG = "mlops.endpoint", "mlops.resumes"
SAVING_GOES_ON = "Ctrl-C ends only the wait, and not the saving."


@dataclass(frozen=True, slots=True)
class Run:
    """A run, a notebook, a sweep or a release. `reason` says why it waits or has failed, or how far a sweep is.

    `state` is waiting, running, saving, finished, failed or stopped. A run is `saving` when its program has ended,
    and its last files still wait on its node.
    """

    id: str
    kind: str
    person: str
    command: str
    gpus: int
    nodes: int
    run: str
    experiment_id: str
    artifacts: str
    submitted: str
    state: str
    exit_code: int | None = None
    reason: str = ""
    remedy: str = ""
    name: str = ""
    parent: str = ""
    """The id of the sweep or the run that has started it."""
    endpoint: str = ""
    """The name of the endpoint, if it is a release."""
    resumes: str = ""
    """The id of the run whose files it starts with."""
    node: str = ""
    """The nodes of its pods, with commas between them. This and the figures below are only known to `all_runs`."""
    gpu_load: float | None = None
    """The mean load of its GPUs, between 0 and 1. None is a figure that is not measured."""
    gpu_memory: int | None = None
    """The bytes in use on all its GPUs together."""
    gpu_memory_total: int | None = None
    cpus_used: float | None = None
    memory_used: int | None = None
    idle_seconds: int = 0
    """How long all its GPUs have been idle."""
    is_idle: bool = False
    """Whether it has been warned that it may be stopped for that."""

    @property
    def has_program(self) -> bool:
        """Whether its own pods run a command, and so save files."""
        return self.kind in WITH_PROGRAM

    @property
    def work(self) -> str:
        """What it does, for a list. The run that sets up a schedule never runs that one's command."""
        return f"set up the schedule {self.name}" if self.kind == "schedule" else self.command

    @property
    def job(self) -> str:
        return f"{self.kind}-{self.id}"

    @property
    def has_ended(self) -> bool:
        return self.state not in ("waiting", "running", "saving")

    @property
    def is_held(self) -> bool:
        """Whether it is a release whose canary waits for a person's decision."""
        return self.kind == "release" and self.reason.startswith(HELD)

    @property
    def cannot_get_its_image(self) -> bool:
        """Whether it waits for an image that does not exist, or that the platform may not pull."""
        return "cannot be pulled" in self.reason and is_final(self.reason) and not self.has_ended


def run_of(job: Json) -> Run:
    annotations = job["metadata"]["annotations"]
    # Not as an Order: `ps` of every release has to list the runs of all others.
    order = json.loads(job["spec"]["template"]["metadata"].get("annotations", {}).get(ORDER, "{}"))
    fields = {
        "endpoint": job["metadata"]["labels"].get(ENDPOINT, ""),
        "resumes": order.get("tags", {}).get(RESUMES_TAG, ""),
    }
    fields |= {key: value for key, value in json.loads(annotations[ABOUT]).items() if key in Run.__annotations__}
    state = "running" if job["status"].get("ready") else "waiting"
    run = Run(**fields, submitted=job["metadata"]["creationTimestamp"], state=state)
    if result := Result.of_job(job):
        state = "failed" if result.exit_code else "finished"
        return replace(run, state=state, exit_code=result.exit_code, reason=result.problem, remedy=result.remedy)
    if reason := why_stopped_as_idle(job):
        return _stopped_as_idle(run, reason)
    if failure := failure_of(job):
        run = replace(run, state="failed", remedy=f"To resume from its files: mlops run --resume {run.id}")
        if failure["reason"] == "DeadlineExceeded":
            remedy = f"To resume from its files: mlops run --resume {run.id} --time SPAN"
            return replace(run, exit_code=TIMED_OUT, reason="It reached its time limit.", remedy=remedy)
        return replace(run, exit_code=1, reason="Its pods were lost too often.")
    if has_job_ended(job):
        return replace(run, state="finished", exit_code=0)
    if WAITS in annotations:
        return replace(run, state="waiting", reason=annotations[WAITS])
    if run.state == "running" and PROMOTED not in annotations:
        return replace(run, reason=annotations.get(PROGRESS, ""))
    return run


def _stopped_as_idle(run: Run, reason: str) -> Run:
    remedy = f"To resume from its files: mlops run --resume {run.id}"
    if run.kind == "notebook":
        remedy = f"To continue with its files: `mlops pull {run.id}`, then `mlops notebook --gpus {run.gpus}`"
    return replace(run, state="stopped", exit_code=1, reason=reason, remedy=remedy)


def with_notes(run: Run, notes: Mapping[str, list[Note]]) -> Run:
    """Returns a run as it is if its unsaved files are taken into account."""
    now = time.time()
    if not (own := notes.get(run.id)):
        return run
    note = most_pressing(own)
    if not run.has_ended:
        is_news = note.why and not note.is_lost and run.state == "running"
        return replace(run, reason=note.text(now)) if is_news else run
    if not note.is_lost:
        remedy = remedy_for(note) if note.why or is_silent(note) else ""
        return replace(run, state="saving", gpus=0, exit_code=None, reason=note.text(now), remedy=remedy)
    if run.state == "finished":
        run = replace(run, state="failed", exit_code=1)
    return replace(run, reason=f"Not all results were saved: {note.text(now)}. {run.reason}".strip())


def all_runs(session: Session, jobs: Sequence[Json], board: Json | None = None) -> list[Run]:
    """Returns the runs of these Jobs, and the stopped ones that have left files on a node.

    `board` is that of the queue, if the caller has read it.
    """
    return _runs_of(session, jobs, notes_by_run(session), board)


def runs_under_way(session: Session) -> list[Run]:
    """Returns what `under_way` leaves of all runs, without fetching the Jobs of the others."""
    rows = in_background(lambda: session.rows("jobs", ID))
    notes = notes_by_run(session)
    ids = {row["Name"].rpartition("-")[2] for row in rows.result() if row.get("Status") not in ("Complete", "Failed")}
    # Somebody may have put the label on a Job with any name.
    ids = set(filter(str.isalnum, ids | notes.keys()))
    jobs = own_jobs(session, f"{ID} in ({','.join(sorted(ids))})") if ids else []
    return under_way(_runs_of(session, jobs, notes))


def _runs_of(
    session: Session, jobs: Sequence[Json], notes: Mapping[str, list[Note]], board: Json | None = None
) -> list[Run]:
    pods = []
    if not all(map(has_job_ended, jobs)):
        pods = session.items("pods", fieldSelector=UNFINISHED_PODS)
    pods_by_run: dict[str, list[Json]] = {}
    for pod in pods:
        pods_by_run.setdefault(pod["metadata"].get("labels", {}).get(ID, ""), []).append(pod)
    runs = {run.id: _with_load(run, pods_by_run.get(run.id, ())) for run in with_reasons(session, jobs, pods, board)}
    runs |= {id_: _noted(found[0]) for id_, found in notes.items() if id_ not in runs}
    return [with_notes(run, notes) for run in runs.values()]


def _with_load(run: Run, pods: Sequence[Json]) -> Run:
    if run.has_ended or not pods:
        return run
    run = replace(run, **load_fields(pods, run.nodes, time.time()))
    if run.is_idle and run.state == "running":
        span = span_text(run.idle_seconds)
        return replace(run, reason=f"its GPUs have been idle for {span}; it is stopped if somebody waits for them")
    return run


def under_way(runs: Sequence[Run]) -> list[Run]:
    """Returns those that have not ended. A sweep stands for its runs, and says why they wait if all do."""
    unfinished = [run for run in runs if not run.has_ended]
    sweeps = {run.id for run in unfinished if run.kind == "sweep"}

    def explained(run: Run) -> Run:
        own = [child for child in unfinished if child.parent == run.id]
        if run.id in sweeps and own and all(child.state == "waiting" and child.reason for child in own):
            return replace(run, reason=f"{run.reason}; {own[0].id} waits: {own[0].reason}")
        return run

    return [explained(run) for run in unfinished if run.parent not in sweeps]


def with_reasons(
    session: Session, jobs: Sequence[Json], pods: list[Json] | None = None, board: Json | None = None
) -> list[Run]:
    """Returns the runs of these Jobs, each with the reason why it waits. `pods` are all that have not ended."""
    runs = [run_of(job) for job in jobs]
    waiting = [job for job, run in zip(jobs, runs, strict=True) if run.state == "waiting"]
    noted = {run.job: run.reason for run in runs}
    reasons = why_jobs_wait(session, waiting, noted, pods, board)

    def explained(run: Run) -> Run:
        return replace(run, reason=reasons[run.job], state="waiting" if reasons[run.job] else "running")

    return [explained(run) if run.job in reasons else run for run in runs]


def own_jobs(session: Session, labels: str = ID) -> list[Json]:
    """Returns the Jobs of `mlops` in the namespace, the oldest first."""
    jobs = [job for job in session.items("jobs", labels) if ABOUT in job["metadata"].get("annotations", {})]
    return sorted(jobs, key=lambda job: job["metadata"]["creationTimestamp"])


def model_version(session: Session, uri: str) -> Json:
    """Returns the version that `models:/NAME@ALIAS`, `models:/NAME/NUMBER` or `models:/NAME/latest` names."""
    if not (found := re.fullmatch(r"models:/([^/]+?)(?:@([\w-]+)|/(\d+|latest))", uri)):
        raise UsageError(
            f"{uri} names no version of a model", remedy="Write models:/NAME@ALIAS or models:/NAME/NUMBER."
        )
    (name, alias, number), ask = found.groups(), session.tracking.get
    try:
        if alias or number == "latest":
            return dict(ask("registered-models/alias", name=name, alias=alias or number)["model_version"])
        return dict(ask("model-versions/get", name=name, version=number)["model_version"])
    except RequestError as error:
        if error.status not in NOT_FOUND:
            raise
        raise missing_model_error(session.tracking, uri, name) from None


def find_run(session: Session, name: str) -> Run:
    """Returns the run with this id, name or id in MLflow, or that has made this model version."""
    tracking, asked = session.tracking, name
    if is_run_name(name) and (named := _named(session, name)):
        return named
    name = model_version(session, name).get("run_id", "") if name.startswith("models:") else name.rpartition("-")[2]
    if re.fullmatch(r"[0-9a-f]{32}", name):
        name = tags_of(tracking.get("runs/get", run_id=name)["run"]).get("mlops.id", "")
    if re.fullmatch(r"[0-9a-f]{8}", name):
        for job in session.items_in_workspace("jobs", f"{ID}={name}"):
            if (namespace := job["metadata"]["namespace"]) != session.namespace:
                raise InfraError(f"{asked} is in another namespace", remedy=f"export MLOPS_NAMESPACE={namespace}")
            return run_of(job)
        # MLflow may be away while files wait on a node.
        if notes := [note for note in notes_by_run(session).get(name, ()) if not note.is_lost]:
            return _noted(notes[0])
        if found := _search(session, f"tags.`mlops.id` = '{name}'"):
            return found[0]
    raise InfraError(
        f"No run of `mlops` was found for {asked}",
        remedy="Give its name or its whole id, from `mlops ps --all` or from MLflow. "
        "An endpoint is no run: `mlops ps` shows it, with the id of its version.",
    )


def search_runs(tracking: Tracking, experiments: Sequence[str], condition: str, most: int) -> list[Json]:
    """Returns the newest runs of MLflow that meet a condition."""
    if not experiments:
        return []
    asked = {"filter": condition, "order_by": ["start_time DESC"], "max_results": most}
    return list(tracking.post("runs/search", experiment_ids=experiments, **asked).get("runs", ()))


def _search(session: Session, condition: str) -> list[Run]:
    """Returns the runs of `mlops` as MLflow has recorded them, the newest first."""
    tracking = session.tracking
    found = search_runs(tracking, experiment_ids(tracking), f"{condition} and tags.`mlops.kind` like '%'", 100)
    return list(map(run_in_mlflow, found))


def _named(session: Session, name: str) -> Run | None:
    """Returns the run with this name that has not ended, or else the newest. This person's go before others.

    Inside a run, one that this has started goes first: a chain must not release the files of another training.
    """
    if outer := outer_run():
        started = [run for run in map(run_of, own_jobs(session)) if run.name == name and run.parent == outer.id]
        if started:
            return started[-1]

    def preferably_own(runs: list[Run]) -> list[Run]:
        return [run for run in runs if run.person == session.login.person] or runs

    unfinished = [run for run in map(run_of, own_jobs(session)) if run.name == name and not run.has_ended]
    if not any(run.person == session.login.person for run in unfinished):
        # A stopped run has no Job.
        recorded = preferably_own(_search(session, f"tags.`mlops.name` = '{name}'"))
        if recorded and (recorded[0].person == session.login.person or not unfinished):
            return find_run(session, recorded[0].id)
    if len(found := preferably_own(unfinished)) > 1:
        raise InfraError(
            f"Several runs have the name {name}", remedy=f"Use an id: {', '.join(run.id for run in found)}"
        )
    return found[0] if found else None


def stop(session: Session, run: Run) -> Run:
    """Stops a run. Its program gets SIGTERM, and what it writes before it ends is still saved."""
    if run.state not in ("waiting", "running"):
        return run
    session.api("DELETE", f"jobs/{run.job}", propagationPolicy="Background")
    # A run must be stoppable while MLflow is away. If it has a pod, that or the node's keeper tells MLflow later.
    with suppress(RequestError):
        session.tracking.end(run.run, "KILLED")
    return replace(run, state="stopped", reason="")


def stop_with_children(session: Session, run: Run) -> list[Run]:
    """Stops a run, and then those that it has started, also if it has ended itself. It is the first in the result."""
    return [stop(session, run), *map(as_stopped, stop_children(session.api, session.tracking, run.id))]


def as_stopped(job: Json) -> Run:
    return replace(run_of(job), state="stopped", reason="")


def wait_until_saved(session: Session, runs: Sequence[Run], say: Callable[[str], None]) -> None:
    """Waits until the pods of these stopped runs have ended, so that `pull` gets their last files.

    It also waits for a node keeper's upload, however long that takes, unless it meets an obstacle or falls silent.
    """
    if not runs:
        return
    ids = [run.id for run in runs]
    for seconds in range(GRACE + 10):
        if all(map(has_ended, session.items("pods", f"{ID} in ({','.join(ids)})"))):
            break
        if seconds == 5:
            say(f"waiting up to {GRACE} s for the program to end, and for its last files")
        time.sleep(1)
    wait_for_uploads(session, ids, say)


def wait_for_uploads(session: Session, ids: Collection[str], say: Callable[[str], None]) -> None:
    """Waits while a node keeper uploads the last files of these runs."""
    for seconds in itertools.count():
        notes = (note for note in read_notes(session.api) if note.origin.id in ids)
        uploads = [note for note in notes if not (note.why or note.is_lost or is_silent(note))]
        if not uploads:
            return
        if seconds == 2:
            say(f"waiting for {uploads[0].origin.id}: {uploads[0].text(time.time())}. {SAVING_GOES_ON}")
        time.sleep(1)


def _noted(note: Note) -> Run:
    """Returns the run of a note, whose Job is gone."""
    known = {key: value for key, value in asdict(note.origin).items() if key in Run.__annotations__}
    return Run(**known, gpus=0, state="stopped")


def run_in_mlflow(found: Json) -> Run:
    """Returns a run whose Job is gone."""
    tags, info = tags_of(found), found["info"]
    run = Run(
        id=tags["mlops.id"],
        kind=tags["mlops.kind"],
        name=tags.get("mlops.name", ""),
        parent=tags.get(PARENT_TAG, ""),
        endpoint=tags.get(ENDPOINT_TAG, ""),
        resumes=tags.get(RESUMES_TAG, ""),
        person=tags.get("mlflow.user", ""),
        command=tags.get("mlops.command", ""),
        gpus=int(tags.get("mlops.gpus", 0)) * int(tags["mlops.nodes"]),
        nodes=int(tags["mlops.nodes"]),
        run=info["run_id"],
        experiment_id=info["experiment_id"],
        artifacts=artifact_path(info["artifact_uri"]),
        submitted=f"{datetime.fromtimestamp(info['start_time'] // 1000, UTC):%Y-%m-%dT%H:%M:%SZ}",
        state={"FINISHED": "finished", "FAILED": "failed"}.get(info["status"], "stopped"),
        exit_code=int(tags[EXIT_CODE]) if EXIT_CODE in tags else None,
        reason=tags.get(PROBLEM_TAG, ""),
        remedy=tags.get(REMEDY_TAG, ""),
    )
    return _stopped_as_idle(run, tags[IDLE_TAG]) if IDLE_TAG in tags else run
