"""Probes that run on the workstation."""

from __future__ import annotations

import http.client
import json
import socket
import ssl
import time
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Any

from mlops_infra.app.smoke.basic_checks import ProbeResult
from mlops_infra.common.waiting import attempts

__all__ = ["HERE", "can_reach", "families_at", "fetch", "prediction_at", "repeat"]

HERE = "this machine"
_PAUSE = 0.25
_EACH = 3.0


class _WrongReplyError(Exception):
    """Another server replied, or none."""


def can_reach(address: str, port: int, timeout: float = 1.5) -> bool:
    try:
        with socket.create_connection((address, port), timeout):
            return True
    except OSError:
        return False


def repeat(id: str, request: Callable[[], str | None], patience: float) -> ProbeResult:
    """Repeats a request until it succeeds or `patience` seconds are over: rules and routes take a moment to reach all
    nodes. The text of the result is what the request returns."""
    started = time.monotonic()
    for _ in attempts(patience, _PAUSE):
        try:
            output = request() or ""
            return ProbeResult(id, HERE, ok=True, seconds=time.monotonic() - started, text=output)
        except (OSError, http.client.HTTPException, _WrongReplyError) as error:
            text = str(error) or type(error).__name__
    return ProbeResult(id, HERE, ok=False, seconds=time.monotonic() - started, text=text)


def fetch(address: str, port: int, host: str, path: str, token: str, *, tls: bool = False) -> Callable[[], None]:
    """A request that succeeds if a pod of the smoke test replies. Certificates are not verified."""

    def request() -> None:
        raw = socket.create_connection((address, port), _EACH)
        with raw:
            plain = raw
            if tls:
                context = ssl.create_default_context()
                context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
                plain = context.wrap_socket(raw, server_hostname=host)
            with plain:
                plain.settimeout(_EACH)
                plain.sendall(f"GET {path} HTTP/1.0\r\nHost: {host}\r\n\r\n".encode())
                body = bytearray()
                while piece := plain.recv(65536):
                    body += piece
        if f"{token}.smoke".encode() not in body:
            first = bytes(body).partition(b"\r")[0].decode("ascii", "replace")[:80]
            raise _WrongReplyError(f"another server replied: {first}" if first else "connected, no reply")

    return request


def prediction_at(address: str, port: int, host: str, features: Mapping[str, Any]) -> Callable[[], str]:
    """A request for a prediction of the ML service; returns the body of the reply."""
    return partial(_http, (address, port), "POST", "/predict", host, json.dumps(features))


def families_at(address: str, port: int, host: str, names: Sequence[str]) -> Callable[[], str]:
    """A request for the metrics of the ML service; returns those of `names` that exist."""

    def request() -> str:
        text = _http((address, port), "GET", "/metrics", host)
        return " ".join(name for name in names if f"# TYPE {name} " in text)

    return request


def _http(address: tuple[str, int], method: str, path: str, host: str, body: str | None = None) -> str:
    connection = http.client.HTTPConnection(*address, timeout=_EACH)
    try:
        connection.request(method, path, body, {"Host": host, "Content-Type": "application/json"})
        reply = connection.getresponse()
        text = reply.read().decode("utf-8", "replace")
        if reply.status != http.client.OK:
            raise _WrongReplyError(f"{reply.status} {reply.reason}: {text[:80]}")
        return text
    finally:
        connection.close()
