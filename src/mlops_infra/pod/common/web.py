"""The HTTP client of the programs in pods. It can repeat a request while a server is away."""

from __future__ import annotations

import errno
import json
import shutil
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import AbstractContextManager, ExitStack, contextmanager, suppress
from dataclasses import dataclass, field
from functools import cache
from pathlib import Path
from typing import Any, BinaryIO, TypeVar
from urllib.parse import urlencode

import urllib3

from mlops_infra.common.tls import REFUSED, client_context, is_certificate_refused
from mlops_infra.pod.common.connections import Connections, StatusError

_Answer = TypeVar("_Answer")


class RequestError(Exception):
    """A request has failed. `status` is 0 if there was no whole answer."""

    def __init__(self, url: str, status: int, message: str) -> None:
        super().__init__(f"{url}: {message}" if url else message)
        self.url, self.status, self.message = url, status, message

    @property
    def is_refusal(self) -> bool:
        """Whether the server would give the same answer to another attempt."""
        return 0 < self.status < 500 and self.status != 429


@contextmanager
def ignoring(*statuses: int) -> Iterator[None]:
    """Ends a block without an error if one of its requests fails with one of these statuses."""
    try:
        yield
    except RequestError as error:
        if error.status not in statuses:
            raise


def unavailable(message: str) -> RequestError:
    """Returns the error for a service that is not ready, although no single request has failed."""
    return RequestError("", 0, message)


def address(host: str, port: int | str) -> str:
    """Returns host and port as a URL has them."""
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def repeated(request: Callable[[], _Answer], retry_seconds: float) -> _Answer:
    """Repeats a request for so many seconds after its first failure, unless the server refuses it."""
    end = 0.0
    while True:
        try:
            return request()
        except RequestError as error:
            end = end or time.monotonic() + retry_seconds
            if error.is_refusal or time.monotonic() >= end:
                raise
        time.sleep(2)


@dataclass
class Server:
    """An HTTP server. `call` and `send` repeat a request for `retry_seconds`, unless the server refuses it."""

    url: str
    authorization: str = field(default="", repr=False)
    ca_file: str | None = None
    retry_seconds: float = 0
    uses_proxy: bool = False
    headers: dict[str, str] = field(default_factory=dict, repr=False)

    def __post_init__(self) -> None:
        # Loading the system's CAs takes longer than a request.
        trust = client_context(self.ca_file) if self.url.startswith("https:") else None
        self._connections = Connections(trust, uses_proxy=self.uses_proxy)

    def call(
        self, method: str, path: str, /, body: object = None, kind: str = "application/json", **query: object
    ) -> Any:
        """Sends and receives JSON."""
        content = None if body is None else json.dumps(body).encode()
        return json.loads(self.send(method, f"{path}?{urlencode(query)}", content, kind) or "{}")

    def send(
        self, method: str, path: str, body: bytes | Path | None = None, kind: str = "", to: Path | None = None
    ) -> bytes:
        """Returns the answer, or writes it `to` a file. Raises RequestError."""
        return repeated(
            lambda: self._once(method, path, body, kind or "application/octet-stream", to), self.retry_seconds
        )

    def get_once(self, path: str) -> bytes:
        """Returns the answer, without a second attempt. Raises RequestError."""
        return self._once("GET", path, None, "application/octet-stream", None)

    def request(self, method: str, path: str, body: object, headers: Mapping[str, str], timeout: float) -> bytes:
        """Sends bytes, or another `body` as JSON, once, and returns the answer. RequestError names the request."""
        content = body if body is None or isinstance(body, bytes) else json.dumps(body).encode()
        asked = f"{method} {self.url}{path}"
        try:
            with self.open(method, path, content, {"Content-Type": "application/json", **headers}, timeout) as answer:
                return answer.read()
        except StatusError as error:
            said = " ".join(error.body[:400].decode(errors="replace").split())
            raise RequestError(asked, error.code, f"HTTP {error.code} {said}") from None
        except OSError as error:
            raise RequestError(asked, 0, str(error)) from None

    def open(
        self, method: str, path: str, content: bytes | BinaryIO | None, headers: Mapping[str, str], timeout: float
    ) -> AbstractContextManager[urllib3.BaseHTTPResponse]:
        """Sends a request once, as `Connections.open` does."""
        sent = {**self.headers, **headers}
        if self.authorization:
            sent["Authorization"] = self.authorization
        return self._connections.open(method, self.url + path, content, sent, timeout)

    def _once(self, method: str, path: str, body: bytes | Path | None, kind: str, to: Path | None) -> bytes:
        size = body.stat().st_size if isinstance(body, Path) else len(body or b"")
        headers = {"Content-Type": kind, "Content-Length": str(size)}
        with ExitStack() as files:
            content = files.enter_context(body.open("rb")) if isinstance(body, Path) else body
            target = to and files.enter_context(to.open("wb"))
            try:
                # MLflow answers an upload only when it has passed the file on to the object store.
                with self.open(method, path, content, headers, timeout=20 + size / 2**20) as answer:
                    if not target:
                        return answer.read()
                    shutil.copyfileobj(answer, target, 2**20)
            except StatusError as error:
                raise RequestError(self.url, error.code, _message(error)) from None
            except OSError as error:
                if error.errno == errno.ENOSPC:
                    raise
                raise RequestError(self.url, 0, _reason(error)) from None
            return b""


def request(
    method: str, url: str, body: object = None, headers: Mapping[str, str] | None = None, timeout: float = 5
) -> bytes:
    """Sends one request to an address in the cluster, as `Server.request` does."""
    return _any_server().request(method, url, body, headers or {}, timeout)


@cache
def _any_server() -> Server:
    return Server("")


def _reason(error: Exception) -> str:
    reason = str(error)
    if is_certificate_refused(error) and REFUSED not in reason:
        return f"{REFUSED}: {reason}"
    return reason


def _message(error: StatusError) -> str:
    with suppress(ValueError, KeyError, TypeError):
        return str(json.loads(error.body)["message"])
    return str(error)
