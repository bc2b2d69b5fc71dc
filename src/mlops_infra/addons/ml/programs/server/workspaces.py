"""Keeps each grant in one workspace: that of its team, or `default`.

MLflow lets the client choose the workspace, and then checks the rights route by route. Here the login chooses it, so
every query and every path of a request is limited to that workspace. MLflow still checks the password and the role.
"""

import base64
import os
import re
from collections.abc import Callable

from mlflow.exceptions import MlflowException
from mlflow.protos.databricks_pb2 import PERMISSION_DENIED
from mlflow.server import auth
from mlflow.utils.workspace_context import get_request_workspace
from starlette.datastructures import MutableHeaders
from starlette.responses import JSONResponse
from starlette.types import ASGIApp, Message, Receive, Scope, Send

HEADER = "X-MLFLOW-WORKSPACE"
GRANTED = re.compile(rb"[^+:]+\+(?:([a-z0-9-]+)\+)?[0-9a-f]{8}:")
"""The start of a grant's login: PERSON+TEAM+ID or PERSON+ID."""
SERVED_MODELS = b"served-models+"
READING_POST = re.compile(r"/api/[23]\.0/mlflow/[a-z/-]+/(search|get-latest-versions)")
"""The routes of POST that only read. MLflow's roles cannot keep a user of `default` from creating things."""
FEATURES = "/ajax-api/3.0/mlflow/server-info"
"""Where the web page asks whether to offer a choice of workspaces."""


def switch_on() -> None:
    """Switches workspaces on, and keeps the rules that `default` had without them."""
    os.environ["MLFLOW_ENABLE_WORKSPACES"] = "true"
    can_create, can_log = auth._can_create_in_workspace, auth._authorize_create_in_experiment

    def can_log_or_explain(experiment_id: str, *others: object, **named: object) -> object:
        # Clients fall back on this experiment, which belongs to `default`.
        if experiment_id == "0" and get_request_workspace() != "default":
            message = 'A team has no default experiment. Call mlflow.set_experiment("NAME") first.'
            raise MlflowException(message, PERMISSION_DENIED)
        return can_log(experiment_id, *others, **named)

    auth._can_create_in_workspace = lambda user: get_request_workspace() == "default" or can_create(user)
    auth._authorize_create_in_experiment = can_log_or_explain
    report_missing("_get_permission_from_experiment_id", "experiment_id", auth._get_tracking_store().get_experiment)
    models = auth._get_model_registry_store()
    report_missing("_get_permission_from_registered_model_or_prompt_name", "name", models.get_registered_model)


def report_missing(check: str, parameter: str, fetch: Callable[[str], object]) -> None:
    """Has a check of MLflow report what does not exist.

    With workspaces it would say "permission denied", which breaks "get it or create it".
    """
    permission = getattr(auth, check)

    def permission_or_missing() -> object:
        if not (found := permission()).can_read:
            fetch(auth._get_request_param(parameter))  # It raises, also for what is in another workspace.
        return found

    setattr(auth, check, permission_or_missing)


def login_in(headers: MutableHeaders) -> bytes:
    """Returns USER:PASSWORD. The header is written anew, so that MLflow cannot read another user in it."""
    scheme, _, encoded = headers.get("Authorization", "").partition(" ")
    del headers["Authorization"]
    try:
        login = base64.b64decode(encoded) if scheme.lower() == "basic" else b""
    except ValueError:
        return b""
    if login:
        headers["Authorization"] = f"Basic {base64.b64encode(login).decode()}"
    return login


def only_reads(scope: Scope) -> bool:
    method = scope.get("method")
    return method in ("GET", "HEAD") or (method == "POST" and bool(READING_POST.fullmatch(scope["path"])))


def refusal(message: str) -> ASGIApp:
    return JSONResponse({"error_code": "PERMISSION_DENIED", "message": message}, 403)


def confined(mlflow: ASGIApp) -> ASGIApp:
    async def app(scope: Scope, receive: Receive, send: Send) -> None:
        if "headers" not in scope:
            await mlflow(scope, receive, send)
            return
        answer, headers = mlflow, MutableHeaders(scope=scope)
        if granted := GRANTED.match(login_in(headers)):
            team = (granted[1] or b"").decode()
            own = team or "default"
            if headers.get(HEADER, "") not in ("", own):
                answer = refusal(f"This login works only in the workspace {own}.")
            elif granted[0].startswith(SERVED_MODELS) and not only_reads(scope):
                answer = refusal("The login of served models only reads. To write, give it another with --secret.")
            elif scope["path"] == FEATURES:
                send = without_choice(send)
            headers[HEADER] = team
        await answer(scope, receive, send)

    return app


def without_choice(send: Send) -> Send:
    """Hides the choice of workspaces from the web page. Links that name no workspace then lead to their page."""

    async def changed(message: Message) -> None:
        if "headers" in message:
            del MutableHeaders(scope=message)["Content-Length"]
        elif "body" in message:
            message["body"] = re.sub(rb'("workspaces_enabled": ?)true', rb"\1false", message["body"])
        await send(message)

    return changed
