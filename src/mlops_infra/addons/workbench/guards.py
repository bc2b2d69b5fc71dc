"""Refuses to change or remove the team of a namespace that has endpoints, schedules, runs or unsaved files."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from mlops_infra.addons.ml.archives import ENDPOINTS
from mlops_infra.core import ApiList, Facts, Probe, Unknown
from mlops_infra.kube.objects import Object
from mlops_infra.model.cluster import Cluster
from mlops_infra.phases.access import team_role
from mlops_infra.phases.addon.waiting_files import loss_findings, noted
from mlops_infra.phases.preflight.finding import PreflightFinding
from mlops_infra.pod.contract.jobs import ID, SCHEDULE, exit_code_of
from mlops_infra.pod.contract.names import SERVING_LOGIN
from mlops_infra.pod.contract.store_needs import need_of_deployment
from mlops_infra.resources.api_inventory import Inventory

__all__ = ["PROBES", "SCHEDULES", "refusals", "stranded_files"]

_OWN, _ROLES = Inventory("workbench", ()), Inventory("access", ())
"""They say what the last `up` has applied. Unlike the objects in a namespace, no member can edit them."""
SCHEDULES = ApiList("cronjobs", SCHEDULE, "batch/v1")
RUNS = ApiList("jobs", ID, "batch/v1")
PROBES: frozenset[Probe[Any]] = frozenset({_OWN.probe, _ROLES.probe, ENDPOINTS, SCHEDULES, RUNS})
_BECOMES_A_TEAM, _LEAVES = "become a team", "leave cluster.yaml"
_CAUSE = "Their archives are in the earlier workspace of MLflow, whose login would be gone: no new replica could start."


def refusals(cluster: Cluster, api: Facts) -> Iterator[PreflightFinding]:
    # Without any answer there may be no cluster yet.
    has_api = any(not isinstance(api.answer(probe), Unknown) for probe in PROBES)
    if has_api and not (_OWN.is_read(api) and _ROLES.is_read(api)):
        # All steps wait, because those of the ML services and of the queue apply a change of teams too.
        brief = "the inventories of teams and namespaces cannot be read, so it is unknown which of them would change"
        yield PreflightFinding("", "refuse", brief, "", "mlops-infra doctor")
        return
    for namespace, change in _changes(cluster, api):
        deployments, cron_jobs, jobs = api.value(ENDPOINTS), api.value(SCHEDULES), api.value(RUNS)
        if deployments is None or cron_jobs is None or jobs is None:
            brief = f"{namespace} would {change}, and its endpoints, schedules and runs cannot be read"
            yield PreflightFinding("", "refuse", brief, "", "mlops-infra doctor")
            continue
        names = sorted({need.name for need in map(need_of_deployment, deployments) if need.namespace == namespace})
        if names:
            brief = f"{namespace} would {change} while it has endpoints: {', '.join(names)}"
            remedy = f"with a grant for {namespace}, stop them first: mlops stop --keep-keys {' '.join(names)}"
            yield PreflightFinding("", "refuse", brief, _CAUSE, remedy)
        if names := [made.labels[SCHEDULE] for made in map(Object, cron_jobs) if made.namespace == namespace]:
            brief = f"{namespace} would {change} while it has schedules: {', '.join(names)}"
            remedy = f"with a grant for {namespace}, remove them first: mlops stop {' '.join(names)}"
            yield PreflightFinding("", "refuse", brief, "Their code is in the earlier workspace of MLflow.", remedy)
        unfinished = (Object(job) for job in jobs if exit_code_of(dict(job)) is None)
        if ids := [job.labels[ID] for job in unfinished if job.namespace == namespace]:
            brief = f"{namespace} would {change} while it has unfinished runs: {', '.join(ids)}"
            remedy = f"wait for them, or stop them with a grant for {namespace}: mlops stop {' '.join(ids)}"
            yield PreflightFinding("", "refuse", brief, "They save to the earlier workspace of MLflow.", remedy)
        ended = (Object(job) for job in jobs if exit_code_of(dict(job)) is not None)
        if change != _LEAVES and any(job.namespace == namespace for job in ended):
            brief = f"{namespace} would {change} while it has the Jobs of ended runs"
            cause = "Their Secrets have the logins of who has started them, and the new operators could read those."
            remedy = f"MLflow keeps them, so when all runs have ended: kubectl -n {namespace} delete jobs -l {ID}"
            yield PreflightFinding("", "refuse", brief, cause, remedy)
        if change == _BECOMES_A_TEAM:
            brief = f"the earlier operators of {namespace} may know its endpoints' keys and its accounts' tokens"
            yield PreflightFinding("", "warn", brief, "", f"afterwards: mlops-infra access rotate --team {namespace}")


def stranded_files(cluster: Cluster, api: Facts, *, is_allowed: bool) -> Iterator[PreflightFinding]:
    """Guards the files that no node keeper could save any more: it would lose their login, or leave their node."""
    served = {owned.namespace for owned in _OWN.dropped(api) if owned.name == SERVING_LOGIN}
    leaving = {namespace for namespace, _ in _changes(cluster, api)} if cluster.workbench.enabled else served
    waiting = noted(api)
    if waiting is not None:
        without_keeper = {master.name for master in cluster.hosts.masters if not cluster.runs_pods(master)}
        waiting = [files for files in waiting if files.namespace in leaving or files.node in without_keeper]
    if leaving or (served and waiting):
        yield from loss_findings("", waiting, is_allowed=is_allowed)


def _changes(cluster: Cluster, api: Facts) -> Iterator[tuple[str, str]]:
    """Yields the namespaces whose served models would lose their login, each with what happens to it."""
    if api.value(_ROLES.probe) is None:
        return
    roles = {role.name for role in _ROLES.dropped(api)}
    for namespace in (owned.namespace for owned in _OWN.dropped(api) if owned.name == SERVING_LOGIN):
        was_team = team_role(namespace) in roles
        if namespace not in cluster.user_namespaces:
            yield namespace, _LEAVES
        elif was_team != (namespace in cluster.team_names):
            yield namespace, "stop being a team" if was_team else _BECOMES_A_TEAM
