"""The connections of a command to the Kubernetes API and to MLflow."""

from __future__ import annotations

import json
import os
import re
from collections.abc import AsyncIterator, Callable, Coroutine
from concurrent.futures import Future
from contextlib import asynccontextmanager
from dataclasses import replace
from functools import cached_property
from threading import Lock, Thread
from typing import TYPE_CHECKING, Any, TypeVar
from urllib.parse import urlencode

from mlops_infra import __version__
from mlops_infra.client.base.api_server import ApiServer, has_proxy_variable, proxy_hint
from mlops_infra.client.base.login import NEW_GRANT, Login
from mlops_infra.common.json_types import Json
from mlops_infra.common.threads import in_background
from mlops_infra.common.tls import REFUSED
from mlops_infra.errors import InfraError, UnreachableError
from mlops_infra.kube.sizes import COMPACT
from mlops_infra.pod.common.api import ONLY_METADATA, content_type, path_of
from mlops_infra.pod.common.connections import Connections, StatusError
from mlops_infra.pod.common.tracking import Tracking
from mlops_infra.pod.contract.formats import NewerFormatError
from mlops_infra.pod.contract.names import SETTINGS_FILE, SETTINGS_MAP
from mlops_infra.pod.contract.settings import Settings

if TYPE_CHECKING:
    from asyncio import AbstractEventLoop

    from mlops_infra.client.base.streams import Streams

UPGRADE = "Ask your administrator for the wheel from `mlops-infra access client`, then run: uv tool install WHEEL"
UPGRADE_PLATFORM = "Ask your administrator to upgrade mlops-infra, and to run `mlops-infra up`."
_REFUSED_BY_POLICY = re.compile(r"ValidatingAdmissionPolicy 'mlops-infra-\S+' with binding \S+ denied request: (.+)")
_AS_TABLE = "application/json;as=Table;g=meta.k8s.io;v=v1"
_LONGEST_REQUEST = 30
_STARTING = Lock()
"""Keeps two threads from giving one session two event loops."""
_Result = TypeVar("_Result")


class ForbiddenError(InfraError):
    """The grant does not allow a request."""


class ExistsError(InfraError):
    """An object with this name exists already."""


class Session:
    """The connections of one login.

    Several threads may send requests at once. WebSockets and watches are asynchronous, in a thread of their own.
    """

    def __init__(self, login: Login) -> None:
        self.login, self.namespace = login, os.environ.get("MLOPS_NAMESPACE") or login.namespace

    @cached_property
    def tracking(self) -> Tracking:
        return Tracking(self.login.variables, retry_seconds=5, uses_proxy=True)

    @cached_property
    def settings(self) -> Settings:
        """What `up` has stored for this namespace."""
        return _settings_in(self._settings_map)

    def refuse_old_platform(self) -> None:
        """Raises InfraError unless the platform has all that this `mlops` and its pods need."""
        if self.settings.is_outdated:
            raise InfraError("The platform is older than your `mlops`", remedy=UPGRADE_PLATFORM)

    @property
    def is_compact(self) -> bool:
        """Whether the platform is a compact one of one node, where runs and endpoints have smaller defaults."""
        return COMPACT in self._settings_map["data"]

    @cached_property
    def _settings_map(self) -> Json:
        found = self.api("GET", f"configmaps/{SETTINGS_MAP}") if self.namespace else None
        if found is None or not self._is_for_login(found):
            spaces = ", ".join(self._namespaces())
            if found and not spaces:
                raise InfraError(f"This grant is not for the current team of {self.namespace}", remedy=NEW_GRANT)
            enable = "Ask your administrator to set `workbench.enabled: true` in cluster.yaml."
            brief = f"The namespace {self.namespace} is not set up" if spaces else "The platform is not set up"
            raise InfraError(
                f"{brief} for `mlops` with this grant",
                remedy=f"Log in with --namespace: {spaces}" if spaces else enable,
            )
        return dict(found)

    def verified(self) -> Login:
        """Returns the login with its namespace. Raises an error unless both servers accept it."""
        self.namespace = self.namespace or next(iter(self._namespaces()), "")
        if self.settings:
            self.tracking.post("experiments/search", max_results=1)
        return replace(self.login, namespace=self.namespace)

    def start(self, work: Coroutine[Any, Any, _Result]) -> Future[_Result]:
        import asyncio

        with _STARTING:
            return asyncio.run_coroutine_threadsafe(work, self._loop)

    def api(self, method: str, what: str, body: object = None, *, namespace: str | None = None, **query: object) -> Any:
        """Sends a request for `KIND` or `KIND/NAME`. Returns None for an object that does not exist.

        Raises InfraError. An empty `namespace` stands for all of them.
        """
        path = path_of(self.namespace if namespace is None else namespace, what)
        return self._answer(method, path, body, query, "application/json")

    def rows(self, kind: str, labels: str) -> list[Json]:
        """Returns the columns that kubectl shows of each object, which are far smaller than the objects."""
        query = {"labelSelector": labels, "includeObject": "None"}
        table = self._answer("GET", path_of(self.namespace, kind), None, query, _AS_TABLE)
        names = [column["name"] for column in table["columnDefinitions"]]
        return [dict(zip(names, row["cells"], strict=True)) for row in table["rows"] or ()]

    def items(self, kind: str, labels: str = "", *, namespace: str | None = None, **query: object) -> list[Json]:
        found = self.api("GET", kind, None, namespace=namespace, labelSelector=labels, **query)
        return list(found["items"]) if found else []

    def items_in_workspace(self, kind: str, labels: str = "", **query: object) -> list[Json]:
        """Returns those of all namespaces that share this login's workspace of MLflow."""
        namespaces = [self.login.team] if self.login.team else self.settings.workspace_namespaces
        return [item for namespace in namespaces for item in self.items(kind, labels, namespace=namespace, **query)]

    def published(self, name: str) -> Json:
        """Returns what Kueue's sidecar has put into this ConfigMap."""
        found = self.api("GET", f"configmaps/{name}", namespace="kueue-system")
        return dict(json.loads(found["data"]["json"])) if found else {}

    def execute(self, pod: str, container: str, command: str | list[str]) -> Any:
        """Returns a context with the WebSocket of a new process in a pod."""
        asked = {"container": container, "command": command, "stdin": "true", "stdout": "true", "stderr": "true"}
        # ssh notices a dead connection itself. During a large copy a ping would be answered too late.
        options = {"params": asked, "subprotocols": ["v5.channel.k8s.io"], "keepalive_ping_interval_seconds": None}
        return self._streams.websocket(path_of(self.namespace, f"pods/{pod}/exec"), **options)

    @asynccontextmanager
    async def connect(self, pod: str, port: int, **options: Any) -> AsyncIterator[Tunnel]:
        """Connects to a port on a pod's loopback, through the API server."""
        path = path_of(self.namespace, f"pods/{pod}/portforward")
        async with self._streams.websocket(path, params={"ports": port}, **options) as socket:
            # Each of the two channels begins with the port's number.
            for _ in range(2):
                await socket.receive_bytes(20)
            yield Tunnel(socket)

    def page(self, pod: str, port: int, path: str) -> str:
        """Returns the body of a small page on a pod's loopback. Raises the errors of any layer of the connection."""
        import asyncio

        async def read() -> str:
            async with asyncio.timeout(10), self.connect(pod, port) as tunnel:
                await tunnel.send(f"GET {path} HTTP/1.0\r\n\r\n".encode())
                answer = b""
                while not (body := answer.partition(b"\r\n\r\n")[2]).endswith(b"\n"):
                    answer += await tunnel.receive()
                return body.decode()

        return self.start(read()).result()

    async def watch(self, kind: str, labels: str, on_change: Callable[[], None]) -> None:
        """Calls `on_change` when the watch has begun, and after each change. It ends or fails with its connection."""
        query = {"labelSelector": labels, "watch": "true", "resourceVersion": "0"}
        async with self._streams.get(path_of(self.namespace, kind), query, ONLY_METADATA) as answer:
            answer.raise_for_status()
            on_change()
            async for _ in answer.aiter_lines():
                on_change()

    @cached_property
    def _server(self) -> ApiServer:
        return ApiServer.of(self.login)

    @cached_property
    def _connections(self) -> Connections:
        server = self._server
        return Connections(server.context(), uses_proxy=False, proxy=server.proxy, tls_name=server.tls_name)

    @cached_property
    def _loop(self) -> AbstractEventLoop:
        import asyncio

        loop = asyncio.new_event_loop()
        Thread(target=loop.run_forever, daemon=True).start()
        return loop

    @cached_property
    def _streams(self) -> Streams:
        from mlops_infra.client.base.streams import Streams

        return Streams(self._server)

    def _answer(self, method: str, path: str, body: object, query: Json, accept: str) -> Any:
        # In another thread, Ctrl-C interrupts no request, and ends the wait also on Windows.
        sent = in_background(lambda: self._request(method, f"{path}?{urlencode(query)}", body, accept))
        try:
            status, content = sent.result(_LONGEST_REQUEST)
        except TimeoutError:
            raise self._unreachable("timed out") from None
        if status < 300:
            return content
        if status == 404 and method != "POST":
            return None
        message = content.get("message", "") if isinstance(content, dict) else content
        if status >= 500 or status == 429:
            raise self._unreachable(message)
        if refusal := refusal_in(message):
            raise refusal
        if status == 401 or (" cannot " in message and status == 403):
            cause = "The grant was revoked, is that of a viewer, or is for other namespaces."
            raise ForbiddenError("Your grant does not allow this", details=message, cause=cause, remedy=NEW_GRANT)
        if status == 409:
            raise ExistsError("The platform rejected the request", details=message)
        raise InfraError("The platform rejected the request", details=message)

    def _request(self, method: str, target: str, body: object, accept: str) -> tuple[int, Any]:
        """Returns the status, and the answer's JSON or text. Raises UnreachableError if there is no whole answer."""
        server = self._server
        connections = self._connections
        content = None if body is None else json.dumps(body).encode()
        headers = server.headers() | {
            "Accept": accept,
            "Accept-Encoding": "gzip",
            "Content-Type": content_type(method, body),
            "User-Agent": f"mlops/{__version__}",
        }
        try:
            with connections.open(method, server.url + target, content, headers, _LONGEST_REQUEST) as answer:
                return answer.status, _decoded(answer.read(decode_content=True), answer.headers.get("Content-Type", ""))
        except StatusError as error:
            return error.code, _decoded(error.body, error.headers.get("Content-Type", ""))
        except OSError as error:
            raise self._unreachable(str(error) or type(error).__name__) from None

    def _namespaces(self) -> list[str]:
        found = self.items("configmaps", namespace=self.login.team, fieldSelector=f"metadata.name={SETTINGS_MAP}")
        return [config_map["metadata"]["namespace"] for config_map in found if self._is_for_login(config_map)]

    def _is_for_login(self, config_map: Json) -> bool:
        return _settings_in(config_map).team == self.login.team

    def _unreachable(self, details: str) -> UnreachableError:
        brief = f"The Kubernetes API of {self.login.platform} does not answer"
        if REFUSED in details:
            brief = f"The server at the API's address does not have a valid certificate of {self.login.platform}"
        remedy = "Check your network or VPN, and try again."
        if has_proxy_variable():
            remedy += proxy_hint(self.login, self._server)
        remedy += " If it lasts, ask your administrator to run `mlops-infra doctor`."
        return UnreachableError(brief, details=details, remedy=remedy)


def _decoded(content: bytes, kind: str) -> Any:
    return json.loads(content) if "json" in kind else content.decode(errors="replace")


def refusal_in(message: str) -> InfraError | None:
    """Returns the words of the platform's own admission policy, if that is what the API's message reports."""
    if not (found := _REFUSED_BY_POLICY.search(message)):
        return None
    reason, _, remedy = found[1].partition(". ")
    return InfraError(reason[0].upper() + reason[1:], remedy=remedy)


def _settings_in(config_map: Json) -> Settings:
    try:
        return Settings.from_json(config_map["data"][SETTINGS_FILE])
    except NewerFormatError:
        raise InfraError("The platform is newer than your `mlops`", remedy=UPGRADE) from None


class Tunnel:
    """The data channel of a port-forward."""

    def __init__(self, socket: Any) -> None:
        self._socket = socket

    async def send(self, data: bytes) -> None:
        await self._socket.send_bytes(b"\0" + data)

    async def receive(self, timeout: float | None = None) -> bytes:
        """Returns the next bytes. Raises an exception when the connection has ended."""
        message = await self._socket.receive_bytes(timeout)
        if message[0]:
            raise ConnectionError(message[1:].decode(errors="replace"))
        return bytes(message[1:])
