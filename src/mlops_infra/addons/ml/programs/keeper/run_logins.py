"""Creates the logins that the Jobs of runs ask for, and deletes them when these have ended.

Operators write the Jobs. All that is believed of one is its ticket and whether it has a parent, which the policy in
run-logins.yaml.j2 guards. A login is noted in a Secret beside those of the grants, because it outlasts its grant.
"""

import json
import time
from dataclasses import asdict, replace
from urllib.parse import urlencode

from mlops_infra.addons.ml.programs.keeper import logins
from mlops_infra.addons.ml.programs.keeper.garage import working
from mlops_infra.addons.ml.programs.keeper.logins import NEVER, NONE, RUN_LABEL, Grant, RunLogin
from mlops_infra.addons.ml.programs.keeper.objects import path_of
from mlops_infra.common.json_types import Json
from mlops_infra.pod.common.api import Api
from mlops_infra.pod.contract import run_login
from mlops_infra.pod.contract.jobs import PARENT, has_ended, has_job_ended
from mlops_infra.pod.contract.names import LAUNCH_ACCOUNT
from mlops_infra.pod.contract.run_login import TICKET

JOBS = "/apis/batch/v1/jobs"
PODS = "/api/v1/pods"
GRACE = 300
"""The most seconds for which pods keep a login after the end of their Jobs. They have 240 to save their files."""


def watch(api: Api, settings: Json, memory: Json) -> None:
    """Brings the logins up to date, and then waits until a Job changes: a new run needs its login within a second."""
    # The Jobs are read after the logins. Otherwise one that a second keeper has just made would seem to have none.
    with logins.all_grants(api) as grants:
        listed = api.call("GET", f"{JOBS}?{urlencode({'labelSelector': TICKET})}")
        waits_for_pods = follow_jobs(api, settings, grants, listed["items"], memory.setdefault("known", set()))
    seconds = 3 if waits_for_pods else 20
    version = listed["metadata"]["resourceVersion"]
    query = urlencode({"labelSelector": TICKET, "watch": 1, "resourceVersion": version, "timeoutSeconds": seconds})
    with api.stream(f"{JOBS}?{query}", seconds + 5) as events:
        events.readline()


def follow_jobs(api: Api, settings: Json, grants: list[Grant], jobs: list[Json], known: set[str]) -> bool:
    """Returns whether a login waits for its last pods. `known` has the ids of those that the services were given."""
    unfinished = [job for job in jobs if _is_unfinished(job)]
    for job in unfinished:
        if login := _new_login(job, grants):
            api.call("POST", path_of("secrets"), _secret_of(login))
            grants.append(login)
    present = [_note_end(api, login, unfinished) for login in grants if isinstance(login, RunLogin)]
    unknown = {login.id for login in present if login.is_valid} - known
    new = [login for login in logins.in_force(grants, settings) if login.id in unknown]
    try:
        if new:
            # MLflow comes last, because a pod starts its program as soon as it has its role there.
            logins.s3(api, settings, new, retires=False)
            logins.add_mlflow_users(new)
            known.update(login.id for login in new)
    finally:
        for login in present:
            if not login.is_valid:
                _delete(api, settings, login)
                known.discard(login.id)
    return any(login.is_valid and login.expires != NEVER for login in present)


def _is_unfinished(job: Json) -> bool:
    return "deletionTimestamp" not in job["metadata"] and not has_job_ended(job)


def _new_login(job: Json, grants: list[Grant]) -> RunLogin | None:
    """Returns the login that a person's Job asks for, unless it exists or its grant does not."""
    labels = job["metadata"]["labels"]
    ticket = labels[TICKET]
    by_id = {grant.id: grant for grant in grants}
    grant = by_id.get(run_login.grant_in(ticket))
    if PARENT in labels or grant is None or not grant.can_start_runs:
        return None
    variables = run_login.derived_login(grant.user, grant.password, ticket)
    id_ = run_login.id_of_user(variables[run_login.USER])
    if id_ in by_id:
        return None
    launches = job["spec"]["template"]["spec"].get("serviceAccountName") == LAUNCH_ACCOUNT
    return RunLogin(
        id=id_,
        expires=NEVER,
        role=grant.role,
        user=variables[run_login.USER],
        password=variables[run_login.PASSWORD],
        hash=NONE,
        access_key=variables[run_login.ACCESS_KEY],
        secret_key=variables[run_login.SECRET_KEY],
        team=grant.team,
        ticket=ticket,
        shared_in=job["metadata"]["namespace"] if launches else "",
    )


def _secret_of(login: RunLogin) -> Json:
    metadata = {"name": login.secret_name, "labels": {RUN_LABEL: login.id}}
    return {"metadata": metadata, "stringData": {"login": json.dumps(asdict(login))}}


def _uses(job: Json, login: RunLogin) -> bool:
    labels = job["metadata"]["labels"]
    if labels[TICKET] != login.ticket:
        return False
    return PARENT not in labels or job["metadata"]["namespace"] == login.shared_in


def _note_end(api: Api, login: RunLogin, unfinished: list[Json]) -> RunLogin:
    """Returns the login with its end, if its Jobs have ended. No later Job or pod puts that end off."""
    if login.expires == NEVER and any(_uses(job, login) for job in unfinished):
        return login
    end = 0
    if not all(map(has_ended, api.items(PODS, f"{TICKET}={login.ticket}"))):
        end = int(time.time()) + GRACE
    if end < int(login.expires):
        login = replace(login, expires=str(end))
        api.patch(path_of(f"secrets/{login.secret_name}"), _secret_of(login))
    return login


def _delete(api: Api, settings: Json, login: RunLogin) -> None:
    """Deletes a login. Its key does not merely expire, like a grant's, because each run would leave one behind."""
    if login.user in logins.mlflow_users():
        logins.delete_mlflow_user(login.user)
    for store in settings["garage"]:
        garage = working(api, store)
        if any(key["id"] == login.access_key for key in garage("ListKeys")):
            garage("DeleteKey", id=login.access_key)
    api.delete(path_of(f"secrets/{login.secret_name}"))
