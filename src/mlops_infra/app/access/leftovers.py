"""What an operator could still use after their grant has been revoked."""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from typing import Any

from mlops_infra.app.platform import Platform
from mlops_infra.app.site.grant_record import Grant
from mlops_infra.core import API, ApiList, Facts
from mlops_infra.errors import InfraError
from mlops_infra.kube.guarantees import PERSON
from mlops_infra.kube.objects import Object
from mlops_infra.pod.contract.endpoints import ENDPOINT
from mlops_infra.pod.contract.jobs import ID, SCHEDULE, has_job_ended
from mlops_infra.pod.contract.names import ABOUT, ORDER, SERVING_LOGIN
from mlops_infra.pod.contract.team_values import TEAM_SECRETS, WEBHOOKS

__all__ = ["Leftovers", "bound_accounts", "is_unfinished", "leftovers_in", "leftovers_of", "person_of"]

_JOBS = ApiList("jobs", api_version="batch/v1")
_KEYS = ApiList("secrets", ENDPOINT, "v1")
_LOGINS = ApiList("secrets", api_version="v1", fields=f"metadata.name={SERVING_LOGIN}")
_BINDINGS = ApiList("rolebindings", api_version="rbac.authorization.k8s.io/v1")
_SCHEDULES = ApiList("cronjobs", SCHEDULE, "batch/v1")
_TEAM_SECRETS = ApiList("secrets", api_version="v1", fields=f"metadata.name={TEAM_SECRETS}")
_WEBHOOKS = ApiList("secrets", api_version="v1", fields=f"metadata.name={WEBHOOKS}")
PROBES = frozenset({_SCHEDULES, _JOBS, _KEYS, _LOGINS, _BINDINGS, _TEAM_SECRETS, _WEBHOOKS})


@dataclass(frozen=True, slots=True)
class Leftovers:
    """What is left in one namespace. `team` is empty outside the teams.

    `runs` are the ids of these people's unfinished runs, and `jobs` their other Jobs. `endpoints` have keys, and
    `accounts` are the service accounts with rights, whose tokens they may have. `schedules` are those that they
    have made, which go on. `secrets` and `webhooks` are the names of the team's, whose values they could read.
    """

    namespace: str
    team: str
    runs: tuple[str, ...]
    jobs: tuple[str, ...]
    endpoints: tuple[str, ...]
    has_serving_login: bool
    accounts: tuple[str, ...]
    schedules: tuple[str, ...] = ()
    secrets: tuple[str, ...] = ()
    webhooks: tuple[str, ...] = ()


def leftovers_of(platform: Platform, revoked: Iterable[Grant], kept: Iterable[Grant]) -> tuple[Leftovers, ...] | None:
    """Returns None if they cannot be read. Somebody who keeps another grant for a namespace has not left it."""
    staying = {(grant.name, name) for grant in kept if grant.role == "operator" for name in grant.namespaces}
    leavers: dict[str, set[str]] = {}
    for grant in revoked:
        for namespace in grant.namespaces:
            if grant.role == "operator" and (grant.name, namespace) not in staying:
                leavers.setdefault(namespace, set()).add(grant.name)
    if not leavers:
        return ()
    with suppress(InfraError), platform.engine_over(host.name for host in platform.cluster.hosts.masters) as engine:
        api = engine.observe({API: PROBES}).api
        if all(api.value(probe) is not None for probe in PROBES):
            teams = platform.cluster.team_names
            return tuple(
                leftovers_in(api, name, name if name in teams else "", leavers[name]) for name in sorted(leavers)
            )
    return None


def leftovers_in(api: Facts, namespace: str, team: str, people: set[str]) -> Leftovers:
    def listed(probe: ApiList) -> list[Mapping[str, Any]]:
        return [item for item in api.value(probe) or () if Object(item).namespace == namespace]

    def entries(probe: ApiList, name: str) -> tuple[str, ...]:
        return tuple(sorted(key for one in listed(probe) if Object(one).name == name for key in one.get("data") or ()))

    unfinished = [job for job in map(Object, listed(_JOBS)) if is_unfinished(job)]
    theirs = [job for job in unfinished if person_of(job) in people and SCHEDULE not in job.labels]
    secrets = map(Object, listed(_KEYS))
    return Leftovers(
        namespace=namespace,
        team=team,
        runs=tuple(job.labels[ID] for job in theirs if ID in job.labels),
        jobs=tuple(job.name for job in theirs if ID not in job.labels),
        endpoints=tuple(secret.labels[ENDPOINT] for secret in secrets if secret.name.startswith("serve-")),
        has_serving_login=any(Object(secret).name == SERVING_LOGIN for secret in listed(_LOGINS)),
        accounts=bound_accounts(listed(_BINDINGS), namespace),
        schedules=tuple(
            made.labels[SCHEDULE] for made in map(Object, listed(_SCHEDULES)) if _author_of(made) in people
        ),
        secrets=entries(_TEAM_SECRETS, TEAM_SECRETS),
        webhooks=entries(_WEBHOOKS, WEBHOOKS),
    )


def is_unfinished(job: Object) -> bool:
    return not has_job_ended({"status": job.status})


def bound_accounts(bindings: Iterable[Mapping[str, Any]], namespace: str) -> tuple[str, ...]:
    """Returns the names of a namespace's service accounts to which its RoleBindings give rights."""
    subjects = (subject for binding in bindings for subject in binding.get("subjects") or ())
    accounts = (subject for subject in subjects if subject["kind"] == "ServiceAccount")
    return tuple(sorted({account["name"] for account in accounts if account.get("namespace", namespace) == namespace}))


def person_of(job: Object) -> str:
    with suppress(KeyError, ValueError, TypeError):
        return str(json.loads(job.annotations[ABOUT])["person"])
    return Object(job.spec.get("template") or {}).annotations.get(PERSON, "")


def _author_of(schedule: Object) -> str:
    with suppress(KeyError, ValueError, TypeError):
        template = schedule.spec["jobTemplate"]["spec"]["template"]
        return str(json.loads(template["metadata"]["annotations"][ORDER])["person"])
    return ""
