"""Decides what the end of one pod means for its run, and tells the Job and MLflow."""

from __future__ import annotations

from contextlib import suppress

from mlops_infra.pod.common.job import Job
from mlops_infra.pod.common.tracking import IDLE_TAG, Tracking, keep_problem
from mlops_infra.pod.common.web import RequestError
from mlops_infra.pod.contract.jobs import conditions, is_leaving
from mlops_infra.pod.contract.load import STOPPED_AS_IDLE
from mlops_infra.pod.contract.order import Order, Result
from mlops_infra.pod.jobs.children import stop_children
from mlops_infra.pod.jobs.lost_peers import leave_if_peer_is_lost
from mlops_infra.pod.saving.results_lifecycle import Keeping


def report_end(
    order: Order, job: Job, tracking: Tracking, keeping: Keeping | None, *, result: Result, lost: str, was_stopped: bool
) -> int | None:
    """Returns the pod's exit code, or None if the pod was stopped. `lost` says which results could not be saved."""
    # If it gave up while the API is away, the Job would run the program again.
    job.api.server.retry_seconds = float("inf")
    if result.exit_code:
        leave_if_peer_is_lost(job)
    pod, present_job = job.pods().get(job.pod_name), job.api("GET", f"jobs/{job.name}")
    is_complete = not (result.exit_code or lost or was_stopped) and job.size == 1
    why_idle = present_job["metadata"]["annotations"].get(STOPPED_AS_IDLE, "") if present_job else ""
    is_stopped = not is_complete and (job.stopping.is_set() or pod is None or is_leaving(pod) or bool(why_idle))
    if lost and not result.exit_code:
        result = Result(1, f"Not all results were saved: {lost[:2000]}")
    may_report = present_job is not None and not Result.of_job(present_job) and not is_stopped
    # One copy that succeeds does not decide for the others.
    reports = may_report and (bool(result.exit_code) or job.size == 1)
    if present_job is None or (why_idle and is_stopped):
        status = "KILLED"
        _keep_reason(tracking, order.identity.run, why_idle)
    elif ("FailureTarget" in conditions(present_job) and not why_idle) or (result.exit_code and not is_stopped):
        status = "FAILED"
    elif may_report and job.rank == "0":
        status = "FINISHED"
    else:
        status = ""
    # After an eviction, the next pod finds the runs that this one has started.
    if order.recipe.launches and status in ("KILLED", "FAILED"):
        stop_children(job.api, tracking, job.id)
    if reports:
        with suppress(RequestError):
            keep_problem(tracking, order.identity.run, result.problem, result.remedy)
    if keeping:
        keeping.leave(status, result.exit_code if reports else None)
    if is_stopped:
        return None
    if reports:
        job.report(result)
    return result.exit_code


def _keep_reason(tracking: Tracking, run: str, why_idle: str) -> None:
    """Lets MLflow tell after the Job is gone that the run was stopped for its idle GPUs, if it was."""
    if why_idle:
        with suppress(RequestError):
            tracking.post("runs/set-tag", run_id=run, key=IDLE_TAG, value=why_idle)
