"""Lets a release wake the served version, which it needs for its replay and beside its canary."""

from __future__ import annotations

import time
from collections.abc import Callable
from dataclasses import replace

from mlops_infra.common.json_types import Json
from mlops_infra.pod.common.api import unchanged_since
from mlops_infra.pod.common.job import Job
from mlops_infra.pod.common.run_error import RunError
from mlops_infra.pod.common.web import ignoring
from mlops_infra.pod.contract.sleep import WAKING, Waking, sleep_state, waking_of
from mlops_infra.pod.serving.replicas import Replicas, why_broken
from mlops_infra.pod.serving.switching import annotating

_ASKED_EVERY = 15


def wake_served(job: Job, replicas: Replicas, limit: int, say: Callable[[str], None]) -> Json:
    """Asks the router for a wake as a request would, and returns the Deployment afterwards. Raises RunError."""
    path = f"deployments/{replicas.name}"
    said = ""
    for seconds in job.every(1):
        deployment: Json | None = job.api("GET", path)
        if deployment is None:
            raise RunError("The endpoint was stopped meanwhile.", "Run `mlops serve` again.")
        if sleep_state(deployment) not in ("asleep", "waking"):
            break
        # The new version may be its repair.
        if why := why_broken(replicas.old()):
            say(f"warning: the served version does not wake: {why}")
            break
        now = time.time()
        waking = waking_of(deployment) or Waking(now, 0)
        if seconds > limit:
            problem = f"The served version has not woken within {limit} s (--start-timeout): {waking.reason}."
            raise RunError(problem, "Run `mlops serve` again when there is room for it.")
        if waking.reason != said:
            say(f"waking the served version: {waking.reason}")
            said = waking.reason
        if now - waking.wanted > _ASKED_EVERY:
            with ignoring(422):
                asked = annotating(WAKING, replace(waking, wanted=now).to_json())
                job.api("PATCH", path, [unchanged_since(deployment), asked])
    assert deployment
    return deployment
