"""The Jobs in the queue, for `ml status`."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from mlops_infra.core import ApiList, Facts, Probe
from mlops_infra.kube.objects import Object, quantity
from mlops_infra.phases.addons.queue.kueue import GROUP, VERSION

__all__ = ["JOB_PROBES", "WORKLOADS", "QueuedJob", "jobs_in"]

WORKLOADS = ApiList("workloads", api_version=f"{GROUP}/{VERSION}")
JOB_PROBES: frozenset[Probe[Any]] = frozenset({WORKLOADS})


@dataclass(frozen=True, slots=True)
class QueuedJob:
    """`requests`: of all its pods together. `reason`: why it waits; empty when it runs."""

    namespace: str
    name: str
    since: str
    pods: int
    requests: Mapping[str, float]
    reason: str


def jobs_in(api: Facts) -> tuple[QueuedJob, ...]:
    """Those that have not ended, the oldest first."""
    found = []
    for one in map(Object, api.value(WORKLOADS) or ()):
        holds = {name for name, condition in one.conditions.items() if condition.get("status") == "True"}
        if "Finished" in holds:
            continue
        requests: Counter[str] = Counter()
        for pods in one.spec["podSets"]:
            for size in (c.get("resources") or {} for c in pods["template"]["spec"]["containers"]):
                asked = {**size.get("limits", {}), **size.get("requests", {})}
                requests.update({name: quantity(amount) * pods["count"] for name, amount in asked.items()})
        why = one.conditions.get("QuotaReserved", {}).get("message") or "it was not considered yet"
        name = next((owner["name"] for owner in one.metadata.get("ownerReferences", ())), one.name)
        found.append(
            QueuedJob(
                one.namespace, name, one.metadata["creationTimestamp"], sum(p["count"] for p in one.spec["podSets"]),
                {name: float(amount) for name, amount in requests.items()}, "" if "Admitted" in holds else why,
            )
        )  # fmt: skip
    return tuple(sorted(found, key=lambda job: job.since))
