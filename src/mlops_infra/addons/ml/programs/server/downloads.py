"""MLflow's app with logins, whose downloads are streamed from the object store.

MLflow itself copies an artifact to its disk before it sends the first byte, and its client waits two minutes for that.
Its API for presigned URLs checks the login, the path and the permission. Clients cannot follow such a URL, because it
names the store as pods reach it.
"""

import asyncio
import json
import os
import shutil
import tempfile
import urllib.parse
import urllib.request
from collections.abc import Iterator
from http.client import HTTPException, HTTPResponse, IncompleteRead

from mlflow.server import auth
from starlette.datastructures import MutableHeaders
from starlette.responses import PlainTextResponse, Response, StreamingResponse
from starlette.types import ASGIApp, Message, Receive, Scope, Send

from mlops_infra.addons.ml.programs.server import outputs
from mlops_infra.common.tls import client_context

FILES, URLS = "/api/2.0/mlflow-artifacts/artifacts/", "/api/2.0/mlflow-artifacts/presigned/"
UPLOADS = tempfile.gettempdir()
TRUST = client_context(os.environ.get("AWS_CA_BUNDLE"))


def create_app() -> ASGIApp:
    mlflow = auth.create_app()
    with_outputs = outputs.served(mlflow)

    async def app(scope: Scope, receive: Receive, send: Send) -> None:
        if scope.get("path") == "/health" and shutil.disk_usage(UPLOADS).free < 2**24:
            # Uploads pass through a file. On a full disk the pod leaves them to the other one.
            await PlainTextResponse("no space for uploads", 507)(scope, receive, send)
            return
        answer = None
        if scope.get("method") == "GET" and scope["path"].startswith(FILES):
            answer = await download(mlflow, scope)
        # All else is left to MLflow, and so is every error.
        await (answer or with_outputs)(scope, receive, send)

    return app


async def download(mlflow: ASGIApp, scope: Scope) -> Response | None:
    with outputs.noting(by_url=True) as noted:
        start, *body = await ask_for_url(mlflow, scope)
    if noted.content and start["status"] == 404:
        return await outputs.answer(noted.content, scope, start)
    if start["status"] != 200:
        return None
    signed = json.loads(b"".join(part.get("body", b"") for part in body))
    request = urllib.request.Request(signed["url"], headers=signed.get("headers") or {})  # noqa: S310 - of the store
    try:
        source = await asyncio.to_thread(urllib.request.urlopen, request, timeout=60, context=TRUST)
    except (OSError, HTTPException):
        return None
    headers = MutableHeaders(raw=start["headers"])  # with MLflow's protections for browsers
    del headers["Content-Length"]
    headers["Content-Type"] = source.headers.get("Content-Type", "application/octet-stream")
    headers["Content-Disposition"] = source.headers.get("Content-Disposition", "attachment")
    return StreamingResponse(chunks(source), headers=headers)


async def ask_for_url(mlflow: ASGIApp, scope: Scope) -> list[Message]:
    """Returns MLflow's answer to the same client, had it asked for a presigned URL."""
    request, answer = asyncio.Queue[Message](), list[Message]()
    request.put_nowait({"type": "http.request", "body": b""})

    async def collect(message: Message) -> None:
        answer.append(message)

    path = scope["path"].replace(FILES, URLS, 1)
    await mlflow({**scope, "path": path, "raw_path": urllib.parse.quote(path).encode()}, request.get, collect)
    return answer


def chunks(source: HTTPResponse) -> Iterator[bytes]:
    """Yields a body. An exception breaks the connection, so that no client takes a part for the whole."""
    with source:
        while chunk := source.read(2**20):
            yield chunk
        if source.length:
            raise IncompleteRead(b"", source.length)
