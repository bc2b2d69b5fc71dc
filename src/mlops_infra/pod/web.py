"""HTTP requests that are repeated while a server is away."""

from __future__ import annotations

import errno
import json
import shutil
import ssl
import time
from collections.abc import Callable
from contextlib import ExitStack, suppress
from dataclasses import dataclass, field
from http.client import HTTPException
from pathlib import Path
from typing import Any, TypeVar
from urllib.error import HTTPError
from urllib.parse import urlencode
from urllib.request import HTTPSHandler, ProxyHandler, Request, build_opener

Json = dict[str, Any]
_Answer = TypeVar("_Answer")


class RequestError(Exception):
    """A request has failed. `status` is 0 if there was no whole answer."""

    def __init__(self, url: str, status: int, message: str) -> None:
        super().__init__(f"{url}: {message}")
        self.url, self.status, self.message = url, status, message


def repeated(request: Callable[[], _Answer], retry_seconds: float) -> _Answer:
    """Repeats a request for so many seconds after its first failure, unless the server refuses it."""
    end = 0.0
    while True:
        try:
            return request()
        except RequestError as error:
            end = end or time.monotonic() + retry_seconds
            if (0 < error.status < 500 and error.status != 429) or time.monotonic() >= end:
                raise
        time.sleep(2)


@dataclass
class Server:
    """An HTTP server. A request is repeated for `retry_seconds`, unless the server refuses it."""

    url: str
    authorization: str = field(default="", repr=False)
    ca_file: str | None = None
    retry_seconds: float = 0
    uses_proxy: bool = False

    def __post_init__(self) -> None:
        # Loading the system's CAs takes longer than a request.
        is_tls = self.url.startswith("https:")
        trust = ssl.create_default_context(cafile=self.ca_file) if is_tls else ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        self._opener = build_opener(HTTPSHandler(context=trust), ProxyHandler(None if self.uses_proxy else {}))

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

    def _once(self, method: str, path: str, body: bytes | Path | None, kind: str, to: Path | None) -> bytes:
        headers = {"Content-Type": kind}
        if self.authorization:
            headers["Authorization"] = self.authorization
        size = body.stat().st_size if isinstance(body, Path) else len(body or b"")
        with ExitStack() as files:
            content = files.enter_context(body.open("rb")) if isinstance(body, Path) else body
            target = to and files.enter_context(to.open("wb"))
            request = Request(self.url + path, content, {**headers, "Content-Length": str(size)}, method=method)  # noqa: S310
            try:
                # MLflow answers an upload only when it has passed the file on to the object store.
                answer = files.enter_context(self._opener.open(request, timeout=20 + size / 2**20))
                if not target:
                    return bytes(answer.read())
                shutil.copyfileobj(answer, target, 2**20)
            except HTTPError as error:
                raise RequestError(self.url, error.code, _message(error)) from None
            except (OSError, HTTPException) as error:
                if getattr(error, "errno", None) == errno.ENOSPC:
                    raise
                raise RequestError(self.url, 0, str(getattr(error, "reason", error))) from None
            if answer.length:
                raise RequestError(self.url, 0, "the download broke off")
            return b""


def _message(error: HTTPError) -> str:
    with error, suppress(OSError, HTTPException, ValueError, KeyError, TypeError):
        return str(json.load(error)["message"])
    return f"HTTP {error.code} {error.reason}"
