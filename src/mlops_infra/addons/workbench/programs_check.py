"""The check that schedules and endpoints run the programs of this release."""

from __future__ import annotations

from collections import defaultdict
from typing import Any

from mlops_infra.addons.ml.archives import ENDPOINTS
from mlops_infra.addons.workbench.addon import ADDON
from mlops_infra.addons.workbench.guards import SCHEDULES
from mlops_infra.common.text import some_of
from mlops_infra.core import Probe
from mlops_infra.doctor.check import NO_API, OK, Check, Finding, Severity, Verdict
from mlops_infra.doctor.view import View
from mlops_infra.kube.objects import Object
from mlops_infra.model.cluster import Cluster
from mlops_infra.pod.contract.endpoints import ENDPOINT
from mlops_infra.pod.contract.jobs import SCHEDULE
from mlops_infra.pod.contract.programs_release import is_endpoint_outdated, is_schedule_outdated

__all__ = ["programs"]


def _api(cluster: Cluster) -> frozenset[Probe[Any]]:
    return frozenset({ENDPOINTS, SCHEDULES}) if ADDON.is_installed(cluster) else frozenset()


@Check.named("workbench.programs", Severity.WARNING, scope="cluster", api=_api, depends_on=("api.lb",))
def programs(view: View, _: str) -> Verdict:
    """Do all schedules and endpoints run the programs of this release, or of a later one? Each keeps those of the
    `mlops` that has made it, so `up` brings it no fixes."""
    if not ADDON.is_installed(view.cluster):
        return OK
    cron_jobs = view.observation.api.value(SCHEDULES)
    deployments = view.observation.api.value(ENDPOINTS)
    if cron_jobs is None or deployments is None:
        return NO_API
    outdated: defaultdict[str, list[str]] = defaultdict(list)
    for found in map(Object, filter(is_schedule_outdated, cron_jobs)):
        outdated[found.namespace].append(f"the schedule {found.labels[SCHEDULE]}")
    for found in map(Object, filter(is_endpoint_outdated, deployments)):
        outdated[found.namespace].append(f"the endpoint {found.labels[ENDPOINT]}")
    findings = tuple(
        Finding(
            f"the programs of an older release run in {namespace}: {some_of(titles, 3)}",
            "\n".join(titles),
            "",
            f"with a grant for {namespace}, and the `mlops` of this release: mlops renew",
        )
        for namespace, titles in sorted(outdated.items())
    )
    return findings or OK
