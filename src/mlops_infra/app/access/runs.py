"""The unfinished runs of revoked grants. Their logins work whenever their person has another grant."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from shlex import join

from mlops_infra.app.access.leftovers import is_unfinished, person_of
from mlops_infra.app.masters import at_api
from mlops_infra.app.platform import Platform
from mlops_infra.app.site.grant_record import Grant
from mlops_infra.core import API, ApiList
from mlops_infra.errors import InfraError
from mlops_infra.kube.objects import Object
from mlops_infra.pod.contract.jobs import ID, SCHEDULE
from mlops_infra.pod.contract.run_login import TICKET, grant_in

__all__ = ["RunOfGrant", "read_runs", "runs_among", "stop_commands", "stop_runs"]

_JOBS = ApiList("jobs", api_version="batch/v1")


@dataclass(frozen=True, slots=True)
class RunOfGrant:
    """An unfinished run that a grant has started, directly or not. `grant` is empty if it has no ticket."""

    id: str
    namespace: str
    job: str
    grant: str


def read_runs(platform: Platform, grants: Sequence[Grant], people: Sequence[str] = ()) -> tuple[RunOfGrant, ...] | None:
    """Returns None if they cannot be read."""
    if not grants:
        return ()
    with suppress(InfraError), platform.engine_over(host.name for host in platform.cluster.hosts.masters) as engine:
        jobs = engine.observe({API: frozenset({_JOBS})}).api.value(_JOBS)
        if jobs is not None:
            return runs_among(map(Object, jobs), grants, people)
    return None


def runs_among(jobs: Iterable[Object], grants: Sequence[Grant], people: Sequence[str]) -> tuple[RunOfGrant, ...]:
    """Returns the runs of these grants, and all runs of these people: a run can be older than any listed grant."""
    ids = {grant.id for grant in grants}
    runs = []
    for job in filter(is_unfinished, jobs):
        grant = grant_in(job.labels.get(TICKET, ""))
        is_personal = ID in job.labels and SCHEDULE not in job.labels
        if grant in ids or (is_personal and person_of(job) in people):
            runs.append(RunOfGrant(job.labels.get(ID, job.name), job.namespace, job.name, grant))
    return tuple(runs)


def stop_commands(runs: Sequence[RunOfGrant]) -> list[str]:
    """Returns one command for each namespace. The pods save their files, as after `mlops stop`."""
    return [
        join(["kubectl", "-n", namespace, "delete", "job", *(run.job for run in runs if run.namespace == namespace)])
        for namespace in sorted({run.namespace for run in runs})
    ]


def stop_runs(platform: Platform, runs: Sequence[RunOfGrant]) -> None:
    """Raises InfraError."""
    commands = stop_commands(runs)
    failure = InfraError("The access is revoked, but its runs were not stopped", remedy="; ".join(commands))
    script = " && ".join(f"{command} --ignore-not-found --wait=false" for command in commands)
    at_api(platform.context, platform.transport, script, failure)
