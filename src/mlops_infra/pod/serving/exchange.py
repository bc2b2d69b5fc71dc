"""A request that can be replayed, its answer, and how it is sent. Their bodies must appear in no log."""

from __future__ import annotations

import time
from base64 import b64decode, b64encode
from collections.abc import Mapping
from contextlib import closing
from dataclasses import dataclass, field
from http.client import HTTPConnection, HTTPException

from mlops_infra.common.json_types import Json

JSON = "application/json"
INVOCATIONS = "/invocations"
LONGEST_ANSWER = 2**20


@dataclass(frozen=True)
class Request:
    """`origin` says where it comes from, unless a caller has sent it. `headers` are others that the body needs."""

    path: str
    body: bytes = field(default=b"", repr=False)
    content_type: str = JSON
    method: str = "POST"
    origin: str = field(default="", compare=False)
    headers: tuple[tuple[str, str], ...] = ()

    @property
    def media_type(self) -> str:
        return self.content_type.partition(";")[0].strip().lower()

    def to_json(self) -> Json:
        return vars(self) | {"body": b64encode(self.body).decode()}

    @classmethod
    def from_json(cls, values: Json) -> Request:
        # Release 0.6 knows no headers.
        headers = tuple(map(tuple, values.get("headers", ())))
        body = b64decode(values["body"])
        return cls(values["path"], body, values["content_type"], values["method"], values["origin"], headers)


@dataclass(frozen=True)
class Answer:
    """`status` is 0 if there was no whole answer in time. Of a long body it has only the start."""

    status: int
    body: bytes = field(default=b"", repr=False)
    seconds: float = 0

    def to_json(self) -> Json:
        return vars(self) | {"body": b64encode(self.body).decode()}

    @classmethod
    def from_json(cls, values: Json) -> Answer:
        return cls(values["status"], b64decode(values["body"]), values["seconds"])


def send(host: str, port: int, request: Request, headers: Mapping[str, str], seconds: float) -> Answer:
    """Returns the answer. After so many seconds it closes the connection, which makes an engine stop its work."""
    began = time.monotonic()
    headers = {**dict(request.headers), **headers}
    if request.body and request.content_type:
        headers = {**headers, "Content-Type": request.content_type}
    body = bytearray()
    try:
        with closing(HTTPConnection(host, port, timeout=seconds)) as connection:
            connection.request(request.method, request.path, request.body or None, headers)
            line = connection.sock
            with connection.getresponse() as response:
                while len(body) < LONGEST_ANSWER and not response.isclosed() and response.length != 0:
                    left = seconds - (time.monotonic() - began)
                    if left <= 0:
                        raise TimeoutError
                    line.settimeout(left)
                    piece = response.read1(2**16)
                    if response.length and not piece:
                        raise ConnectionError
                    body += piece
    except (OSError, HTTPException):
        return Answer(0, seconds=time.monotonic() - began)
    return Answer(response.status, bytes(body[:LONGEST_ANSWER]), time.monotonic() - began)
