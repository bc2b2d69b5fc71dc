"""Limits the logins of the node keepers to saving results. MLflow's roles know nothing narrower than an operator."""

from starlette.concurrency import run_in_threadpool
from starlette.datastructures import Headers, MutableHeaders
from starlette.responses import JSONResponse
from starlette.types import ASGIApp, Message, Receive, Scope, Send

from mlops_infra.addons.ml.programs.server.proofs import CREATE_ROUTE, is_proved, starts_unproved_run
from mlops_infra.addons.ml.programs.server.saving_requests import is_for_saving, needs_body, run_to_prove
from mlops_infra.addons.ml.programs.server.sizes import Sql
from mlops_infra.addons.ml.programs.server.workspaces import login_in, refusal
from mlops_infra.pod.common.tracking import PROOF_HEADER, PROOF_TAG

_USER = b"node-keeper+"
_LONGEST_BODY = 2**16
_NO_PROOF = f"This node lacks the run's proof. If somebody has changed the run's tag {PROOF_TAG}, delete that tag."
_TOO_OLD = (
    "This platform starts no runs for the `mlops` of release 0.5 or earlier. "
    "Ask your administrator for the current `mlops`."
)


def limited(sql: Sql, mlflow: ASGIApp) -> ASGIApp:
    """Refuses a node keeper's other requests. MLflow still checks the password and the role."""
    mlflow = _without_unproved_runs(mlflow)

    async def app(scope: Scope, receive: Receive, send: Send) -> None:
        if "headers" not in scope or not login_in(MutableHeaders(scope=scope)).startswith(_USER):
            await mlflow(scope, receive, send)
            return
        messages = await _read_request(receive) if needs_body(scope["path"]) else []
        body = _body_of(messages)
        is_whole = not any(message.get("more_body") for message in messages[-1:])

        request = (scope.get("method", ""), scope["path"], scope["query_string"].decode("latin-1"), body)
        proof = Headers(scope=scope).get(PROOF_HEADER, "")
        answer = mlflow
        if not (is_whole and is_for_saving(*request)):
            answer = refusal("The login of a node keeper only saves what runs have left on a node.")
        elif not await run_in_threadpool(is_proved, sql, run_to_prove(*request), proof):
            # With 403 the keeper would take the run for a deleted one, and give up its status.
            answer = JSONResponse({"error_code": "PERMISSION_DENIED", "message": _NO_PROOF}, 428)
        await answer(scope, _receiving_again(messages, receive), send)

    return app


def _without_unproved_runs(mlflow: ASGIApp) -> ASGIApp:
    """Refuses a run without a proof before it starts, whoever asks for it."""

    async def app(scope: Scope, receive: Receive, send: Send) -> None:
        messages = await _read_request(receive) if scope.get("path") == CREATE_ROUTE else []
        answer = mlflow
        if messages and starts_unproved_run(_body_of(messages)):
            answer = JSONResponse({"error_code": "INVALID_PARAMETER_VALUE", "message": _TOO_OLD}, 400)
        await answer(scope, _receiving_again(messages, receive), send)

    return app


def _body_of(messages: list[Message]) -> bytes:
    return b"".join(message.get("body", b"") for message in messages)


def _receiving_again(messages: list[Message], receive: Receive) -> Receive:
    """Returns a function that gives these messages of a request first, and then the others."""

    async def receive_again() -> Message:
        return messages.pop(0) if messages else await receive()

    return receive_again


async def _read_request(receive: Receive) -> list[Message]:
    """Returns the messages of a request's body, up to its end or to _LONGEST_BODY."""
    messages = [await receive()]
    while messages[-1].get("more_body") and sum(len(message["body"]) for message in messages) < _LONGEST_BODY:
        messages.append(await receive())
    return messages
