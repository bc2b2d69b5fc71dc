"""The login that a run has at MLflow and S3, and that it shares with the runs that it starts.

A Job asks for it with a ticket, which consists of the id of a grant and a random number. `mlops` and the keeper of the
ML services both derive the login from the ticket and that grant's password, so neither waits for the other. A ticket
is no secret: the API accepts it only from the user of its grant.
"""

from __future__ import annotations

import hmac
import os
from contextlib import suppress
from pathlib import Path

from mlops_infra.common.json_types import Json
from mlops_infra.pod.contract.names import LOGIN_FOLDER

TICKET = "mlops/login"
"""The label with the ticket, on the Jobs and the pods that use its login."""
TICKET_VARIABLE = "MLOPS_LOGIN_TICKET"
"""The entry with the ticket in the Secrets of these Jobs."""
USER = "MLFLOW_TRACKING_USERNAME"
PASSWORD = "MLFLOW_TRACKING_PASSWORD"  # noqa: S105 - the name of a variable
ACCESS_KEY = "AWS_ACCESS_KEY_ID"
SECRET_KEY = "AWS_SECRET_ACCESS_KEY"  # noqa: S105 - the name of a variable


def id_of_user(user: str) -> str:
    """Returns the id with which the name of a user of MLflow ends."""
    return user.rpartition("+")[2]


def new_ticket(user: str) -> str:
    """Returns a ticket of this user's grant. It is random, so that a stolen laptop does not yield the login."""
    return f"{id_of_user(user)}-{os.urandom(16).hex()}"


def grant_in(ticket: str) -> str:
    return ticket.partition("-")[0]


def derived_login(user: str, password: str, ticket: str) -> dict[str, str]:
    """Returns the variables of a ticket's login, given the grant's login at MLflow. All releases must agree on it."""

    def derived(variable: str) -> str:
        return hmac.new(password.encode(), f"{variable} {ticket}".encode(), "sha256").hexdigest()

    return {
        USER: user.removesuffix(id_of_user(user)) + derived(USER)[:8],
        PASSWORD: derived(PASSWORD)[:48],
        ACCESS_KEY: "GK" + derived(ACCESS_KEY)[:24],
        SECRET_KEY: derived(SECRET_KEY),
    }


def add_ticket(job: Json, ticket: str) -> None:
    """Labels a Job and its pods, unless the ticket is empty."""
    if ticket:
        job["metadata"]["labels"][TICKET] = ticket
        job["spec"]["template"]["metadata"]["labels"][TICKET] = ticket


def present_login() -> dict[str, str]:
    """Returns this pod's variables, with the login that its Secret has now."""
    with suppress(OSError):
        return {**os.environ, **{file.name: file.read_text("utf-8") for file in Path(LOGIN_FOLDER).glob("MLFLOW_*")}}
    return dict(os.environ)
