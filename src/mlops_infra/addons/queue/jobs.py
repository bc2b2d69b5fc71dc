"""Reads the Jobs in the queue, for `ml status`."""

from __future__ import annotations

from typing import Any

from mlops_infra.addons.queue.kueue import GROUP, VERSION, WORKLOADS
from mlops_infra.app.no_api import api_unreachable
from mlops_infra.core import Absent, ApiList, Facts, Probe
from mlops_infra.kube.probes import NODES, PODS
from mlops_infra.kube.queue import QueuedJob, queued_jobs

__all__ = ["JOB_PROBES", "QUEUES", "jobs_in"]

QUEUES = ApiList("localqueues", api_version=f"{GROUP}/{VERSION}")
JOB_PROBES: frozenset[Probe[Any]] = frozenset({WORKLOADS, QUEUES, PODS, NODES})


def jobs_in(api: Facts) -> tuple[QueuedJob, ...]:
    """The Jobs in the answers to JOB_PROBES, the oldest first. Raises UnreachableError if an answer is missing."""
    if any(api.value(probe) is None and not isinstance(api.answer(probe), Absent) for probe in JOB_PROBES):
        raise api_unreachable("the state of the queue")
    return queued_jobs(*(api.value(probe) or () for probe in (WORKLOADS, QUEUES, PODS, NODES)))
