"""Limits the logins of the node keepers to saving results. MLflow's roles know nothing narrower than an operator."""

from starlette.datastructures import MutableHeaders
from starlette.types import ASGIApp, Message, Receive, Scope, Send

from mlops_infra.addons.ml.programs.server.saving_requests import TAG_ROUTE, UPDATE_ROUTE, is_for_saving
from mlops_infra.addons.ml.programs.server.workspaces import login_in, refusal

_USER = b"node-keeper+"
_LONGEST_BODY = 2**16


def limited(mlflow: ASGIApp) -> ASGIApp:
    """Refuses a node keeper's other requests. MLflow still checks the password and the role."""

    async def app(scope: Scope, receive: Receive, send: Send) -> None:
        if "headers" not in scope or not login_in(MutableHeaders(scope=scope)).startswith(_USER):
            await mlflow(scope, receive, send)
            return
        messages = await _read_request(receive) if scope["path"] in (UPDATE_ROUTE, TAG_ROUTE) else []
        body = b"".join(message.get("body", b"") for message in messages)
        is_whole = not any(message.get("more_body") for message in messages[-1:])

        async def receive_again() -> Message:
            return messages.pop(0) if messages else await receive()

        query = scope["query_string"].decode("latin-1")
        if is_whole and is_for_saving(scope.get("method", ""), scope["path"], query, body):
            await mlflow(scope, receive_again, send)
        else:
            await refusal("The login of a node keeper only saves what runs have left on a node.")(scope, receive, send)

    return app


async def _read_request(receive: Receive) -> list[Message]:
    """Returns the messages of a request's body, up to its end or to _LONGEST_BODY."""
    messages = [await receive()]
    while messages[-1].get("more_body") and sum(len(message["body"]) for message in messages) < _LONGEST_BODY:
        messages.append(await receive())
    return messages
