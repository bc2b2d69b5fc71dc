"""The logins that `mlops` gives to runs, and the warning of their end."""

from __future__ import annotations

import base64
import os
from datetime import UTC, datetime, timedelta

from mlops_infra.client.base.login import outer_run
from mlops_infra.client.base.session import UPGRADE, Session
from mlops_infra.client.runs.runs import own_jobs, run_of
from mlops_infra.errors import InfraError
from mlops_infra.pod.contract.formats import NewerFormatError
from mlops_infra.pod.contract.jobs import PARENT_TAG, SCHEDULE
from mlops_infra.pod.contract.names import ORDER
from mlops_infra.pod.contract.order import Order
from mlops_infra.pod.contract.recipe import Recipe
from mlops_infra.pod.contract.run_login import (
    ACCESS_KEY,
    PASSWORD,
    SECRET_KEY,
    TICKET_VARIABLE,
    USER,
    derived_login,
    new_ticket,
)

GRANT_EXPIRES = "your grant expires on"
_SOON = timedelta(days=7)


def login_for(session: Session, recipe: Recipe) -> dict[str, str]:
    """Returns the login for the Secret of a new run, with its ticket if it has one."""
    login = _own_login(session)
    if outer_run():
        if PARENT_TAG in recipe.tags and (ticket := os.environ.get(TICKET_VARIABLE)):
            login[TICKET_VARIABLE] = ticket
        return login
    if not session.settings.has_run_logins or USER in recipe.secrets:
        return login
    ticket = new_ticket(login[USER])
    derived = derived_login(login[USER], login[PASSWORD], ticket)
    return {name: derived[name] for name in login} | {TICKET_VARIABLE: ticket}


def expiry_warning(session: Session, recipe: Recipe) -> str:
    """Returns a warning if the grant ends soon, or before the run's time limit."""
    expires = datetime.fromisoformat(session.login.expires)
    left = expires - datetime.now(UTC)
    warning = f"{GRANT_EXPIRES} {expires:%Y-%m-%d at %H:%M} UTC"
    if recipe.seconds > left.total_seconds():
        warning += ", before this run's --time is over"
    elif left >= _SOON:
        return ""
    if session.settings.has_run_logins:
        return f"{warning}; the run keeps MLflow and S3 if your administrator gives you a new one by then"
    return f"{warning}; the program then loses MLflow and S3, but `mlops login` with a new one lets the run save"


def renew_logins(session: Session, earlier_password: str) -> list[str]:
    """Gives the present grant to this person's unfinished runs that have no login of their own. Returns their ids."""
    renewed = []
    for job in own_jobs(session):
        run = run_of(job)
        if run.person != session.login.person or run.has_ended or SCHEDULE in job["metadata"]["labels"]:
            continue
        # A colleague can write any name on a Job.
        if session.settings.has_run_logins and not _has_password(session, run.job, earlier_password):
            continue
        try:
            order = Order.from_json(job["spec"]["template"]["metadata"]["annotations"][ORDER])
        except NewerFormatError:
            raise InfraError(f"A newer `mlops` has started {run.id}", remedy=UPGRADE) from None
        # The run's own secrets may be the keys of another store.
        login = {name: value for name, value in _own_login(session).items() if name not in order.recipe.secrets}
        session.api("PATCH", f"secrets/{run.job}", {"stringData": login})
        renewed.append(run.id)
    return renewed


def _has_password(session: Session, secret: str, password: str) -> bool:
    stored = session.api("GET", f"secrets/{secret}") or {}
    return bool(password) and base64.b64decode(stored.get("data", {}).get(PASSWORD, "")) == password.encode()


def _own_login(session: Session) -> dict[str, str]:
    names = (USER, PASSWORD, ACCESS_KEY, SECRET_KEY)
    return {name: value for name, value in session.login.variables.items() if name in names}
