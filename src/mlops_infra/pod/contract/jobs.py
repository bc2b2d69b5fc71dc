"""The labels of a run's Job, and what the state of that Job and of its pods means."""

from __future__ import annotations

from mlops_infra.common.json_types import Json
from mlops_infra.pod.contract.load import STOPPED_AS_IDLE
from mlops_infra.pod.contract.order import Result

ID = "mlops/id"
"""The label of a run's Job and pods."""
PARENT, SCHEDULE = "mlops/parent", "mlops/schedule"
"""The labels of a Job with the id of the run that has started it, and with the name of the schedule behind that."""
PARENT_TAG, SCHEDULE_TAG = "mlops.parent", "mlops.schedule"
"""The same as tags of a recipe."""
TRAINING_TAG = "mlops.training"
"""The tag of the MLflow run of a command's later training, with its number from 2 on."""
STARTS = "mlops/starts"
"""The label of a starter's Job and pod, with the name of its schedule."""
TIMED_OUT = 124
"""The exit code of a run whose time is up, as with timeout(1)."""
RANK = "batch.kubernetes.io/job-completion-index"
WAITS = "mlops/waits"
"""The annotation of a Job that says why its pod waits for the platform."""
PROGRESS = "mlops/progress"
"""The annotation of a sweep's Job that says how far it is."""
IS_SEEN = "mlops/is-seen"
"""The annotation of a failed Job whose result the script of a schedule has got."""
WAS_STOPPED = "It was stopped."
"""The problem in the result of a starter whose run somebody has stopped."""
NO_IMAGE = ("ErrImagePull", "ImagePullBackOff", "InvalidImageName", "ErrImageNeverPull")


def failure_of(job: Json) -> Json | None:
    """Returns the condition with which Kubernetes has given a Job up."""
    holding = conditions(job)
    return holding.get("Failed") or holding.get("FailureTarget")


def why_stopped_as_idle(job: Json) -> str:
    """Returns the reason if a Job has ended because its GPUs were idle. To Kubernetes that is a time limit."""
    if not failure_of(job) or Result.of_job(job):
        return ""
    return str(job["metadata"].get("annotations", {}).get(STOPPED_AS_IDLE, ""))


def was_stopped(result: Result) -> bool:
    """Whether a starter's result is that of a stopped run. The reason of an idle one begins with the same words."""
    return result.problem.startswith(WAS_STOPPED.removesuffix("."))


def has_job_ended(job: Json) -> bool:
    """Whether Kubernetes has decided a Job's outcome. `Complete` and `Failed` come only after its last pod's end."""
    return bool(failure_of(job) or conditions(job).keys() & {"Complete", "SuccessCriteriaMet"})


def exit_code_of(job: Json) -> int | None:
    """Returns None while a Job has neither ended nor reported its result, which is the last thing that it does."""
    if result := Result.of_job(job):
        return result.exit_code
    if failure := failure_of(job):
        return TIMED_OUT if failure["reason"] == "DeadlineExceeded" and not why_stopped_as_idle(job) else 1
    return 0 if has_job_ended(job) else None


def has_ended(pod: Json) -> bool:
    """Whether a pod has finished, or was given up with its node."""
    return pod["status"].get("phase") in ("Succeeded", "Failed") or is_lost(pod)


def is_leaving(pod: Json) -> bool:
    return "deletionTimestamp" in pod["metadata"] or pod["status"].get("phase") == "Failed"


def state_of(pod: Json, container: str) -> Json:
    statuses = pod["status"].get("containerStatuses", ())
    return next((status["state"] for status in statuses if status["name"] == container), {})


def pull_cause(message: str) -> str:
    """Returns the cause in the kubelet's message of a failed pull."""
    # Each layer of the runtime repeats the image's name in quotes before the cause.
    return message.rpartition('": ')[2]


def is_final(pull_failure: str) -> bool:
    """Whether the kubelet's message says that an image does not exist, or that the platform may not pull it."""
    return any(words in pull_failure for words in ("not found", "invalid reference", "denied"))


def conditions(resource: Json) -> dict[str, Json]:
    """Returns the conditions of an object that hold, by type."""
    listed = resource.get("status", {}).get("conditions", ())
    return {condition["type"]: condition for condition in listed if condition["status"] == "True"}


def is_lost(pod: Json) -> bool:
    return conditions(pod).get("DisruptionTarget", {}).get("reason") == "DeletionByTaintManager"
