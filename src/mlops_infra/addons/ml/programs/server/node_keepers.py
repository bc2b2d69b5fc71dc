"""Limits the logins of the node keepers to saving results. MLflow's roles know nothing narrower than an operator."""

import hmac

from starlette.concurrency import run_in_threadpool
from starlette.datastructures import Headers, MutableHeaders
from starlette.responses import JSONResponse
from starlette.types import ASGIApp, Message, Receive, Scope, Send

from mlops_infra.addons.ml.programs.server.saving_requests import is_for_saving, needs_body, run_to_prove
from mlops_infra.addons.ml.programs.server.sizes import Sql
from mlops_infra.addons.ml.programs.server.workspaces import login_in, refusal
from mlops_infra.pod.common.tracking import PROOF_HEADER, PROOF_TAG

_USER = b"node-keeper+"
_LONGEST_BODY = 2**16
_NO_PROOF = f"This node lacks the run's proof. If somebody has changed the run's tag {PROOF_TAG}, delete that tag."


def limited(sql: Sql, mlflow: ASGIApp) -> ASGIApp:
    """Refuses a node keeper's other requests. MLflow still checks the password and the role."""

    async def app(scope: Scope, receive: Receive, send: Send) -> None:
        if "headers" not in scope or not login_in(MutableHeaders(scope=scope)).startswith(_USER):
            await mlflow(scope, receive, send)
            return
        messages = await _read_request(receive) if needs_body(scope["path"]) else []
        body = b"".join(message.get("body", b"") for message in messages)
        is_whole = not any(message.get("more_body") for message in messages[-1:])

        async def receive_again() -> Message:
            return messages.pop(0) if messages else await receive()

        request = (scope.get("method", ""), scope["path"], scope["query_string"].decode("latin-1"), body)
        proof = Headers(scope=scope).get(PROOF_HEADER, "")
        answer = mlflow
        if not (is_whole and is_for_saving(*request)):
            answer = refusal("The login of a node keeper only saves what runs have left on a node.")
        elif not await run_in_threadpool(_is_proved, sql, run_to_prove(*request), proof):
            # With 403 the keeper would take the run for a deleted one, and give up its status.
            answer = JSONResponse({"error_code": "PERMISSION_DENIED", "message": _NO_PROOF}, 428)
        await answer(scope, receive_again, send)

    return app


def _is_proved(sql: Sql, run: str, proof: str) -> bool:
    """Whether this is the run's proof, or the run has none. MLflow's store would not find a team's run here."""
    rows = sql("SELECT value FROM tags WHERE run_uuid = :run AND key = :key", run=run, key=PROOF_TAG)
    return all(hmac.compare_digest(str(value).encode(), proof.encode()) for (value,) in rows)


async def _read_request(receive: Receive) -> list[Message]:
    """Returns the messages of a request's body, up to its end or to _LONGEST_BODY."""
    messages = [await receive()]
    while messages[-1].get("more_body") and sum(len(message["body"]) for message in messages) < _LONGEST_BODY:
        messages.append(await receive())
    return messages
