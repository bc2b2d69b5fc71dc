"""Tells an image that cannot start from a container runtime that has failed once, as it may on a busy node."""

from __future__ import annotations

from collections.abc import Iterable

from mlops_infra.common.json_types import Json
from mlops_infra.pod.common.program import GAVE_UP
from mlops_infra.pod.common.run_error import RunError
from mlops_infra.pod.contract.jobs import state_of

_OF_THE_RUNTIME = "StartError"
_MOST_FAILED_STARTS = 3


def refuse_another_start(state: Json, pods: Iterable[Json]) -> None:
    """Raises RunError unless a new pod may do better than this one, whose container has ended before its program.

    `pods` are all that the run still has, with this one.
    """
    if state.get("exitCode") == GAVE_UP:
        return
    message = state.get("message") or f"its container has ended with exit code {state.get('exitCode')}"
    if state.get("reason") != _OF_THE_RUNTIME or 'exec: "' in message:
        raise RunError(f"The image did not start: {message}", "It needs `sh` and `sleep`.")
    reasons = [state_of(pod, "program").get("terminated", {}).get("reason") for pod in pods]
    failures = reasons.count(_OF_THE_RUNTIME)
    if failures >= _MOST_FAILED_STARTS:
        raise RunError(
            f"The container runtime has failed {failures} times to start the program: {message}",
            "Ask your administrator to run `mlops-infra doctor`.",
        )
