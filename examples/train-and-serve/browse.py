"""Brings the page of `mlops ui`, MLflow and an endpoint from the lab to 127.0.0.1 of this machine: `make demo-ui`.

A real platform needs none of this, because its names resolve for everybody. The relays add no login of their own.
"""

import contextlib
import os
import socket
import ssl
import sys
from collections.abc import AsyncIterator
from threading import Thread

import httpx
from starlette.middleware.trustedhost import TrustedHostMiddleware
from starlette.requests import Request
from starlette.responses import PlainTextResponse, StreamingResponse
from starlette.types import Receive, Scope, Send

from mlops_infra.client.api import Client
from mlops_infra.client.page.server import USUAL_PORT, serve, server_for
from mlops_infra.client.runs.forwarding import open_local_port
from mlops_infra.errors import InfraError

ENDPOINT = os.environ.get("ENDPOINT") or "wine"
HOP_BY_HOP_HEADERS = {b"host", b"connection", b"keep-alive", b"transfer-encoding", b"date"}


class Relay:
    """An ASGI application that passes each request on to an HTTPS address of the platform."""

    def __init__(self, url: str, ca: str) -> None:
        self._url = url
        self._transport = httpx.AsyncHTTPTransport(verify=ssl.create_default_context(cafile=ca))

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        request = Request(scope, receive)
        own_url = f"http://{request.headers['host']}"
        if request.headers.get("origin", own_url) != own_url:
            await PlainTextResponse("Other sites cannot call this address.\n", 403)(scope, receive, send)
            return
        try:
            answer = await self._transport.handle_async_request(await self._for_the_platform(request))
        except httpx.TransportError as error:
            text = f"{self._url} does not answer ({error}). Check the lab with `mlops-infra lab status`.\n"
            await PlainTextResponse(text, 502)(scope, receive, send)
            return
        response = StreamingResponse(body_of(answer), answer.status_code)
        response.raw_headers = forwarded_headers(answer.headers.raw)
        if "location" in answer.headers:
            response.headers["location"] = answer.headers["location"].replace(self._url, own_url, 1)
        await response(scope, receive, send)

    async def _for_the_platform(self, request: Request) -> httpx.Request:
        path = request.scope["raw_path"]
        if request.scope["query_string"]:
            path += b"?" + request.scope["query_string"]
        headers = httpx.Headers(forwarded_headers(request.headers.raw))
        if "origin" in headers:
            headers["origin"] = self._url
        url = httpx.URL(self._url, raw_path=path)
        return httpx.Request(request.method, url, headers=headers, content=await request.body())


def forwarded_headers(headers: list[tuple[bytes, bytes]]) -> list[tuple[bytes, bytes]]:
    return [(name.lower(), value) for name, value in headers if name.lower() not in HOP_BY_HOP_HEADERS]


async def body_of(answer: httpx.Response) -> AsyncIterator[bytes]:
    async with contextlib.aclosing(answer):
        async for piece in answer.aiter_raw():
            yield piece


def start_relay(listener: socket.socket, url: str, ca: str) -> str:
    """Returns the relay's own address."""
    # Any other name may be one that a site has pointed at this machine.
    app = TrustedHostMiddleware(Relay(url, ca), ["127.0.0.1", "localhost"])
    Thread(target=server_for(app).run, args=([listener],), daemon=True).start()
    return f"http://127.0.0.1:{listener.getsockname()[1]}"


def continue_in_the_lab() -> None:
    """Opens the three ports, which stay in this machine's network, and starts this program again in the lab's."""
    listeners = [open_local_port(0, USUAL_PORT + offset) for offset in range(3)]
    for listener in listeners:
        listener.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        listener.set_inheritable(True)
    again = [sys.executable, __file__, *(str(listener.fileno()) for listener in listeners)]
    os.execvp("mlops-infra", ["mlops-infra", "lab", "run", "--name", ENDPOINT, "--", *again])


def serve_all(page: socket.socket, mlflow: socket.socket, endpoint: socket.socket) -> None:
    client = Client()
    login = client.session.login
    ca = login.variables["AWS_CA_BUNDLE"]
    mlflow_url = start_relay(mlflow, login.mlflow_url, ca)
    try:
        about_endpoint = usage_of(start_relay(endpoint, client.endpoint(ENDPOINT).url, ca), client.key(ENDPOINT))
    except InfraError as error:
        about_endpoint = f"{error.brief}. To choose another: ENDPOINT=NAME make demo-ui"

    def announce(page_url: str) -> None:
        print(
            f"""
Open the first two in your own browser, and share none of this. Ctrl-C closes them, and leaves the platform running.

mlops ui  {page_url}
MLflow    {mlflow_url}
          user {login.variables["MLFLOW_TRACKING_USERNAME"]}, password {login.variables["MLFLOW_TRACKING_PASSWORD"]}
Endpoint  {about_endpoint}
""",
            flush=True,
        )

    serve(client.session, page, announce, browser=False, mlflow_url=mlflow_url)


def usage_of(url: str, key: str) -> str:
    """Returns how to call the endpoint. The key is in no argument of curl, where other users could read it."""
    if ENDPOINT != "wine":
        return f"{url}, with the key {key}"
    wine = '{"inputs": [[12.4, 0.9, 1.4, 10.6, 88, 2, 0.6, 0, 0.4, 2, 1, 1.8, 520]]}'
    curl = f"curl -sS --noproxy '*' -H @- {url}/invocations -H 'Content-Type: application/json' -d '{wine}'"
    return (
        f"{url}\n\nFor a prediction, paste this into another terminal:\n\necho 'Authorization: Bearer {key}' | {curl}"
    )


if __name__ == "__main__":
    if not sys.argv[1:]:
        continue_in_the_lab()
    try:
        serve_all(*(socket.socket(fileno=int(number)) for number in sys.argv[1:]))
    except KeyboardInterrupt:
        pass
    except InfraError as error:
        sys.exit(f"error: {error.brief}\ntry: {error.remedy}")
