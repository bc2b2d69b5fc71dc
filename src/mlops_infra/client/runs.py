"""Runs as they are now: from their Jobs, and from MLflow once the Job is gone."""

from __future__ import annotations

import json
import re
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from decimal import Decimal

from mlops_infra.client.objects import ABOUT, GRACE
from mlops_infra.client.pod.job import ID, RESULT, conditions, has_ended
from mlops_infra.client.pod.tracking import EXIT_CODE, artifact_path, tags_of
from mlops_infra.client.pod.web import Json, RequestError
from mlops_infra.client.session import Session
from mlops_infra.errors import InfraError, UsageError
from mlops_infra.kube.pod import Pod
from mlops_infra.kube.queue import queued_jobs, why_not_running

_TIMED_OUT = 124
"""As with timeout(1)."""
_UNFINISHED = "status.phase!=Succeeded,status.phase!=Failed"


@dataclass(frozen=True, slots=True)
class Run:
    """`state` is waiting, running, finished, failed or stopped. `reason` says why it waits or has failed."""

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

    @property
    def job(self) -> str:
        return f"{self.kind}-{self.id}"

    @property
    def has_ended(self) -> bool:
        return self.state not in ("waiting", "running")


def run_of(job: Json) -> Run:
    notes, holding = job["metadata"]["annotations"], conditions(job)
    about = {key: value for key, value in json.loads(notes[ABOUT]).items() if key in Run.__annotations__}
    state = "running" if job["status"].get("ready") else "waiting"
    run = Run(**about, submitted=job["metadata"]["creationTimestamp"], state=state)
    if result := json.loads(notes.get(RESULT, "{}")):
        state = "failed" if result["exit_code"] else "finished"
        return replace(
            run, state=state, exit_code=result["exit_code"], reason=result["problem"], remedy=result["remedy"]
        )
    if failure := holding.get("Failed") or holding.get("FailureTarget"):
        run = replace(run, state="failed", remedy=f"mlops run --again {run.id}")
        if failure["reason"] == "DeadlineExceeded":
            return replace(run, exit_code=_TIMED_OUT, reason="Its time is up.", remedy="Give it more with --time.")
        return replace(run, exit_code=1, reason="Its pods were lost too often.")
    return replace(run, state="finished", exit_code=0) if holding.keys() & {"Complete", "SuccessCriteriaMet"} else run


def with_reasons(session: Session, jobs: Sequence[Json]) -> list[Run]:
    """The runs of these Jobs, each with the reason why it waits."""
    runs = [run_of(job) for job in jobs]
    if not (waiting := [job for job, run in zip(jobs, runs, strict=True) if run.state == "waiting"]):
        return runs
    pods = session.items("pods", fieldSelector=_UNFINISHED)
    own = [pod for pod in map(Pod, pods) if "deletionTimestamp" not in pod.metadata]
    reasons, board = {}, session.published("mlops-queue")
    if any(job["spec"].get("suspend") for job in waiting):
        only = f"kueue.x-k8s.io/job-uid={waiting[0]['metadata']['uid']}" if len(waiting) == 1 else ""
        queue = session.items("workloads", only), session.items("localqueues")
        nodes, used = session.items("nodes", namespace=""), board.get("used", {})
        used = {node: {name: Decimal(amount) for name, amount in used[node].items()} for node in used}
        reasons = {one.name: one.reason for one in queued_jobs(*queue, pods, nodes, used=used)}
    for about in (job["metadata"] for job in waiting if job["metadata"]["uid"] in board.get("due", ())):
        reasons[about["name"]] = "its guaranteed GPUs are free or being freed, which takes up to two minutes"
    reasons |= _mount_failures(session, own)

    def explained(run: Run) -> Run:
        why = reasons.get(run.job) or why_not_running(
            session.namespace, run.job, [p for p in own if p.owner == run.job]
        )
        # The rest is a command of kubectl, or Kueue's count of the nodes.
        return replace(
            run,
            reason=re.split("; if that lasts|: couldn't assign flavors to pod set main: topology", why)[0],
            state="waiting" if why else "running",
        )

    return [explained(run) if run.state == "waiting" else run for run in runs]


def _mount_failures(session: Session, pods: Sequence[Pod]) -> dict[str, str]:
    """By Job, why its pod's node cannot mount a volume. Only events tell that."""
    unmounted = {
        pod.name: pod for pod in pods if pod.conditions.get("PodReadyToStartContainers", {}).get("status") == "False"
    }
    found = {}
    for event in session.items("events", fieldSelector="reason=FailedMount") if unmounted else ():
        if (pod := unmounted.get(event["involvedObject"]["name"])) and "mlops-shared" in event["message"]:
            found[pod.owner] = (
                f"/shared is not available on {pod.node}; ask who runs the platform for `mlops-infra doctor`"
            )
        elif pod:
            found.setdefault(pod.owner, f"{pod.node} cannot mount a volume: {event['message']}")
    return found


def own_jobs(session: Session) -> list[Json]:
    """The Jobs of `mlops` in the namespace, the oldest first."""
    jobs = [job for job in session.items("jobs", ID) if ABOUT in job["metadata"].get("annotations", {})]
    return sorted(jobs, key=lambda job: job["metadata"]["creationTimestamp"])


def model_version(session: Session, uri: str) -> Json:
    """The version that `models:/NAME@ALIAS`, `models:/NAME/NUMBER` or `models:/NAME/latest` names."""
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
        # All may read every model. MLflow answers 403 for a name that it does not have.
        if error.status not in (400, 403, 404):
            raise
        remedy = f"{session.tracking.server.url}/#/models lists the models with their versions and aliases."
        raise InfraError(f"MLflow has no {uri}", remedy=remedy) from None


def find_run(session: Session, name: str) -> Run:
    """The run with this id, with this id in MLflow, or that has made this model version."""
    tracking, asked = session.tracking, name
    name = model_version(session, name).get("run_id", "") if name.startswith("models:") else name.rpartition("-")[2]
    if re.fullmatch(r"[0-9a-f]{32}", name):
        name = tags_of(tracking.get("runs/get", run_id=name)["run"]).get("mlops.id", "")
    if re.fullmatch(r"[0-9a-f]{8}", name):
        for job in session.items("jobs", f"{ID}={name}", namespace=session.login.team):
            if (namespace := job["metadata"]["namespace"]) != session.namespace:
                raise InfraError(f"{asked} is in another namespace", remedy=f"export MLOPS_NAMESPACE={namespace}")
            return run_of(job)
        experiments = [
            one["experiment_id"] for one in tracking.post("experiments/search", max_results=10_000)["experiments"]
        ]
        ours = f"tags.`mlops.id` = '{name}' and tags.`mlops.kind` like '%'"
        for found in tracking.post("runs/search", experiment_ids=experiments, filter=ours).get("runs", ()):
            return _recorded(found)
    raise InfraError(
        f"No run of `mlops` was found for {asked}", remedy="Give its whole id, from `mlops ps --all` or from MLflow."
    )


def stop(session: Session, run: Run) -> Run:
    """The program gets SIGTERM, and what it writes before it ends is still saved."""
    if run.has_ended:
        return run
    session.api("DELETE", f"jobs/{run.job}", propagationPolicy="Background")
    session.tracking.end(run.run, "KILLED")
    return replace(run, state="stopped", reason="")


def wait_until_saved(session: Session, runs: Sequence[Run], say: Callable[[str], None]) -> None:
    """Waits until the pods of these stopped runs have ended, so that `pull` gets their last files."""
    for seconds in range(GRACE + 10 if runs else 0):
        if all(map(has_ended, session.items("pods", f"{ID} in ({','.join(run.id for run in runs)})"))):
            return
        if seconds == 5:
            say(f"waiting up to {GRACE} s for the program to end, and for its last files")
        time.sleep(1)


def _recorded(found: Json) -> Run:
    tags, info = tags_of(found), found["info"]
    return Run(
        id=tags["mlops.id"],
        kind=tags["mlops.kind"],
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
    )
