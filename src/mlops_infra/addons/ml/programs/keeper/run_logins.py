"""Creates the logins that the Jobs of runs ask for, and deletes them when these have ended.

Operators write the Jobs. All that is believed of one is its ticket and whether it has a parent, which the policy in
run-logins.yaml.j2 guards. A login is noted in a Secret beside those of the grants, because it outlasts its grant.
"""

import json
import time
from collections import defaultdict
from dataclasses import asdict, dataclass, replace

from mlops_infra.addons.ml.programs.keeper import logins
from mlops_infra.addons.ml.programs.keeper.garage import working
from mlops_infra.addons.ml.programs.keeper.logins import NEVER, NONE, RUN_LABEL, Grant, RunLogin
from mlops_infra.addons.ml.programs.keeper.objects import path_of
from mlops_infra.common.json_types import Json
from mlops_infra.pod.common.api import Api
from mlops_infra.pod.common.informer import Informer
from mlops_infra.pod.common.web import ignoring
from mlops_infra.pod.contract import run_login
from mlops_infra.pod.contract.jobs import PARENT, has_ended, has_job_ended
from mlops_infra.pod.contract.names import LAUNCH_ACCOUNT
from mlops_infra.pod.contract.run_login import TICKET

JOBS = "/apis/batch/v1/jobs"
PODS = "/api/v1/pods"
GRACE = 300
"""The most seconds for which pods keep a login after the end of their Jobs. They have 240 to save their files."""
_DELETED_AT_ONCE = 3
"""When hundreds of runs are stopped, a new one must not wait for the deletion of all their logins."""
_NOTES_READ_EVERY = 60
"""Seconds. Only a second keeper, during an update, and a restore change the Secrets of the logins meanwhile."""


@dataclass(frozen=True)
class Request:
    """What the keeper reads of an unfinished Job."""

    ticket: str
    namespace: str
    has_parent: bool
    launches: bool

    def uses(self, login: RunLogin) -> bool:
        return self.ticket == login.ticket and (not self.has_parent or self.namespace == login.shared_in)


def request_of(job: Json) -> Request | None:
    """Returns None for a Job that has ended, or is being deleted."""
    metadata = job["metadata"]
    if "deletionTimestamp" in metadata or has_job_ended(job):
        return None
    return Request(
        ticket=metadata["labels"][TICKET],
        namespace=metadata["namespace"],
        has_parent=PARENT in metadata["labels"],
        launches=job["spec"]["template"]["spec"].get("serviceAccountName") == LAUNCH_ACCOUNT,
    )


def watch(api: Api, settings: Json, memory: Json) -> None:
    """Brings the logins up to date, and then waits until a Job begins or ends: a new run needs its login at once."""
    if not memory:
        memory["logins"] = RunLogins(api, settings)
        memory["jobs"] = Informer(api, JOBS, request_of, labelSelector=TICKET)
        memory["jobs"].start()
    pause = memory["logins"].follow(memory["jobs"].current())
    memory["jobs"].wait(pause)


class RunLogins:
    """The logins of runs, as the keeper remembers them from one change of a Job to the next."""

    def __init__(self, api: Api, settings: Json) -> None:
        self._api = api
        self._settings = settings
        self._noted: dict[str, RunLogin] = {}
        """What their Secrets say, by id."""
        self._next_read = 0.0
        self._given: set[str] = set()
        """The ids of those that the services were given."""

    def follow(self, requests: list[Request]) -> int:
        """Creates and deletes logins for these unfinished Jobs. Returns the seconds until it is due again."""
        with logins.locked():
            if time.monotonic() >= self._next_read:
                self._noted = {login.id: login for login in logins.read_run_logins(self._api)}
                self._next_read = time.monotonic() + _NOTES_READ_EVERY
            try:
                self._update(logins.read_grants(self._api), requests)
            except Exception:
                # A write may have been made although it has failed.
                self._next_read = 0
                raise
        if self._ended():
            return 0
        waits_for_pods = any(login.expires != NEVER for login in self._noted.values())
        return 3 if waits_for_pods else 20

    def _ended(self) -> list[RunLogin]:
        return [login for login in self._noted.values() if not login.is_valid]

    def _update(self, grants: list[Grant], requests: list[Request]) -> None:
        created = self._note_new(grants, requests)
        self._note_ends(requests)
        try:
            self._give(grants, created)
        finally:
            for login in self._ended()[:_DELETED_AT_ONCE]:
                _delete(self._api, self._settings, login)
                del self._noted[login.id]
                self._given.discard(login.id)

    def _note_new(self, grants: list[Grant], requests: list[Request]) -> set[str]:
        """Returns the ids of the logins that it has noted."""
        by_id = {grant.id: grant for grant in grants}
        tickets = {login.ticket for login in self._noted.values()}
        created = set()
        for request in requests:
            grant = by_id.get(run_login.grant_in(request.ticket))
            if request.ticket in tickets or request.has_parent or grant is None or not grant.can_start_runs:
                continue
            login = _login_for(request, grant)
            if login.id not in by_id and login.id not in self._noted:
                self._api.call("POST", path_of("secrets"), _secret_of(login))
                self._noted[login.id] = login
                created.add(login.id)
        return created

    def _note_ends(self, requests: list[Request]) -> None:
        by_ticket = defaultdict(list)
        for request in requests:
            by_ticket[request.ticket].append(request)
        for login in [login for login in self._noted.values() if login.is_valid]:
            is_used = any(request.uses(login) for request in by_ticket[login.ticket])
            if login.expires != NEVER or not (is_used or _has_unfinished_job(self._api, login)):
                self._noted[login.id] = _note_end(self._api, login)

    def _give(self, grants: list[Grant], created: set[str]) -> None:
        in_force = logins.in_force([*grants, *self._noted.values()], self._settings)
        missing: list[Grant] = [
            login for login in in_force if isinstance(login, RunLogin) and login.id not in self._given
        ]
        if not missing:
            return
        are_new = all(login.id in created for login in missing)
        if are_new:
            logins.add_new_keys(self._api, self._settings, missing)
        else:
            logins.s3(self._api, self._settings, missing, retires=False)
        # MLflow comes last, because a pod starts its program as soon as it has its role there.
        logins.add_mlflow_users(missing, are_new=are_new)
        self._given.update(login.id for login in missing)


def _login_for(request: Request, grant: Grant) -> RunLogin:
    variables = run_login.derived_login(grant.user, grant.password, request.ticket)
    return RunLogin(
        id=run_login.id_of_user(variables[run_login.USER]),
        expires=NEVER,
        role=grant.role,
        user=variables[run_login.USER],
        password=variables[run_login.PASSWORD],
        hash=NONE,
        access_key=variables[run_login.ACCESS_KEY],
        secret_key=variables[run_login.SECRET_KEY],
        team=grant.team,
        ticket=request.ticket,
        shared_in=request.namespace if request.launches else "",
    )


def _secret_of(login: RunLogin) -> Json:
    metadata = {"name": login.secret_name, "labels": {RUN_LABEL: login.id}}
    return {"metadata": metadata, "stringData": {"login": json.dumps(asdict(login))}}


def _has_unfinished_job(api: Api, login: RunLogin) -> bool:
    """Asks the API itself, because the watch may not have delivered the Job yet."""
    requests = map(request_of, api.items(JOBS, f"{TICKET}={login.ticket}"))
    return any(request and request.uses(login) for request in requests)


def _note_end(api: Api, login: RunLogin) -> RunLogin:
    """Returns the login with its end, now that its Jobs have ended. No later Job or pod puts that end off."""
    end = 0
    if not all(map(has_ended, api.items(PODS, f"{TICKET}={login.ticket}"))):
        end = int(time.time()) + GRACE
    if end < int(login.expires):
        login = replace(login, expires=str(end))
        api.patch(path_of(f"secrets/{login.secret_name}"), _secret_of(login))
    return login


def _delete(api: Api, settings: Json, login: RunLogin) -> None:
    """Deletes a login. Its key does not merely expire, like a grant's, because each run would leave one behind."""
    with ignoring(404):
        logins.delete_mlflow_user(login.user)
    for store in settings["garage"]:
        garage = working(api, store)
        with ignoring(404):
            garage("DeleteKey", id=login.access_key)
    api.delete(path_of(f"secrets/{login.secret_name}"))
