"""The container in front of a served program: it checks the caller's key, and counts requests for Prometheus."""

from __future__ import annotations

import hmac
import json
import os
import select
import signal
import socket
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import suppress
from http.client import HTTPConnection, HTTPException
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from threading import Lock, Thread
from typing import Any

from .release import GATEWAY_PORT, METRICS_PORT

_BUCKETS = (0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10, 30, 120, "+Inf")
_PER_CONNECTION = {
    "connection",
    "keep-alive",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
    "expect",
    "content-length",
}


class WebServer(ThreadingHTTPServer):
    request_queue_size = 1024


class Handler(BaseHTTPRequestHandler):
    """What the gateway and the model server share."""

    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def log_message(self, format: str, *args: Any) -> None:
        """The ingress controller logs the requests."""

    def reply(self, status: int, text: str, kind: str = "application/json") -> int:
        self.send_response_only(status)
        self.send_header("Content-Type", kind)
        self.send_header("Content-Length", str(len(body := text.encode())))
        if self.close_connection:
            self.send_header("Connection", "close")
        self.end_headers()
        self.wfile.write(body * (self.command != "HEAD"))
        return status

    def body(self) -> Iterator[bytes]:
        """The request's body. Raises ValueError if it is malformed or incomplete."""
        if "Transfer-Encoding" not in self.headers:
            yield from self._exactly(int(self.headers.get("Content-Length", 0)))
            return
        while size := int(self.rfile.readline(1024).partition(b";")[0], 16):
            yield from self._exactly(size)
            self.rfile.readline(2)
        while self.rfile.readline(1024).strip():
            pass

    def _exactly(self, size: int) -> Iterator[bytes]:
        while size:
            if size < 0 or not (part := self.rfile.read(min(size, 2**16))):
                raise ValueError("the request is incomplete")
            size -= len(part)
            yield part


class Gateway:
    """`key` is empty for a public endpoint. `health` is a path of the program; without it an open port is enough."""

    def __init__(self, port: int, key: str, health: str, labels: str) -> None:
        self.port, self.key, self.health, self.labels = port, key, health, labels
        self.lock, self.seconds, self.active = Lock(), 0.0, 0
        # Prometheus sees the first failure only if its counter was there before.
        self.codes, self.buckets = Counter({200: 0, 500: 0, 502: 0}), Counter[object]()

    def count(self, status: int, seconds: float) -> None:
        with self.lock:
            self.codes[status] += 1
            self.seconds += seconds
            self.buckets.update(bound for bound in _BUCKETS if seconds <= float(bound))

    def metrics(self) -> str:
        with self.lock:
            lines = [f'requests_total{{{self.labels},code="{code}"}} {count}' for code, count in self.codes.items()]
            lines += [f'seconds_bucket{{{self.labels},le="{bound}"}} {self.buckets[bound]}' for bound in _BUCKETS]
            lines += [
                f"seconds_sum{{{self.labels}}} {self.seconds}",
                f"seconds_count{{{self.labels}}} {self.codes.total()}",
            ]
        return "".join(f"mlops_endpoint_{line}\n" for line in lines)

    def is_ready(self) -> bool:
        program = HTTPConnection("localhost", self.port, timeout=4)
        try:
            program.connect()
            if self.health:
                program.request("GET", self.health)
            return not self.health or program.getresponse().status < 400
        except (OSError, HTTPException):
            return False
        finally:
            program.close()

    def listen(self, handler: type[Handler], address: str, port: int) -> WebServer:
        family = {"address_family": socket.AF_INET6 if ":" in address else socket.AF_INET}
        server: WebServer = type("Server", (WebServer,), family)(
            (address, port), type("Bound", (handler,), {"gateway": self})
        )
        Thread(target=server.serve_forever, daemon=True).start()
        return server


class Status(Handler):
    gateway: Gateway

    def do_GET(self) -> None:
        if self.path == "/metrics":
            self.reply(200, self.gateway.metrics(), "text/plain; version=0.0.4")
        else:
            self.reply(200 if self.gateway.is_ready() else 503, "{}")


class Proxy(Handler):
    gateway: Gateway

    def handle(self) -> None:
        self._program, self._used = HTTPConnection("localhost", self.gateway.port, timeout=3600), 0.0
        with suppress(OSError):
            super().handle()
        self._program.close()

    def do_GET(self) -> None:
        gateway, start = self.gateway, time.monotonic()
        self._status = 499  # as nginx counts a caller who has left
        with gateway.lock:
            gateway.active += 1
        try:
            scheme, _, given = self.headers.get("Authorization", "").partition(" ")
            if not gateway.key or (
                scheme.lower() == "bearer" and hmac.compare_digest(given.encode(), gateway.key.encode())
            ):
                self._forward()
            else:
                # The ingress controller would answer 502 if the connection closed while it still sends.
                sum(map(len, self.body()))
                self._status = self.reply(401, '{"error": "This endpoint needs `Authorization: Bearer KEY`."}')
        except ValueError as error:
            self._fail(400, str(error))
        finally:
            gateway.count(self._status, time.monotonic() - start)
            with gateway.lock:
                gateway.active -= 1

    do_HEAD = do_POST = do_PUT = do_PATCH = do_DELETE = do_OPTIONS = do_GET  # noqa: N815 - http.server's names

    def _fail(self, status: int, text: str) -> None:
        self.close_connection, self._status = True, status
        self.reply(status, json.dumps({"error": text}))

    def _forward(self) -> None:
        # Whole, because simple servers cannot read chunks. The ingress controller limits the size.
        body, program = b"".join(self.body()), self._program
        # Servers close idle connections, gunicorn after 2 s.
        if program.sock and (time.monotonic() - self._used > 1 or _is_readable(program.sock)):
            program.close()
        try:
            program.putrequest(self.command, self.path, skip_host=True, skip_accept_encoding=True)
            for name, value in self.headers.items():
                if name.lower() not in _PER_CONNECTION and not (self.gateway.key and name.lower() == "authorization"):
                    program.putheader(name, value)
            program.putheader("Content-Length", str(len(body)))
            program.endheaders(body or None)
            answer = program.getresponse()
        except (OSError, HTTPException) as error:
            return self._fail(502, f"The program did not answer: {error}")
        self._status, is_chunked = answer.status, answer.length is None
        self.send_response_only(answer.status, answer.reason)
        for name, value in answer.getheaders():
            if name.lower() not in _PER_CONNECTION or (name.lower() == "content-length" and not is_chunked):
                self.send_header(name, value)
        if is_chunked:
            self.send_header("Transfer-Encoding", "chunked")
        self.end_headers()
        with answer, suppress(HTTPException):
            while part := answer.read1(2**16):
                self.wfile.write(b"%x\r\n%s\r\n" % (len(part), part) if is_chunked else part)
            if not answer.length:
                self.wfile.write(b"0\r\n\r\n" * is_chunked)
                self._used = time.monotonic()
                return None
        self.close_connection, self._status = True, 502
        return None


def _is_readable(connection: socket.socket) -> bool:
    poll = select.poll()
    poll.register(connection, select.POLLIN)
    return bool(poll.poll(0))


def main() -> None:
    given = os.environ
    signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
    gateway = Gateway(int(given["PORT"]), given.get("KEY", ""), given.get("HEALTH", ""), given["LABELS"])
    gateway.listen(Proxy, given["ADDRESS"], GATEWAY_PORT)
    gateway.listen(Status, given["ADDRESS"], METRICS_PORT)
    signal.sigwait([signal.SIGTERM])
    while gateway.active:
        time.sleep(0.1)


if __name__ == "__main__":
    main()
