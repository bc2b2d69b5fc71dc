"""The HTTP server from which Prometheus reads the metrics of a program."""

from __future__ import annotations

import threading
from collections.abc import Callable, Mapping
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any, ClassVar


class UnavailableError(Exception):
    """The metrics are not known at present. The text becomes the body of an answer with the status 503."""


def as_text(samples: Mapping[str, float], prefix: str = "") -> str:
    """Returns Prometheus' text format. The keys are names with their labels, and another thread may add some."""
    return "".join(f"{prefix}{series} {value}\n" for series, value in dict(samples).items())


def escaped(label_value: str) -> str:
    return label_value.replace("\\", "\\\\").replace('"', '\\"').replace("\n", "\\n")


class QuietHandler(BaseHTTPRequestHandler):
    """A handler that does not log its requests: they come every few seconds, and the log is itself collected."""

    logs_errors: ClassVar[bool] = False
    more_headers: ClassVar[Mapping[str, str]] = {}

    def respond(self, status: int, text: str, content_type: str = "text/plain; version=0.0.4") -> None:
        body = text.encode()
        self.send_response(status)
        self.send_header("Content-Type", content_type)
        self.send_header("Content-Length", str(len(body)))
        for name, value in self.more_headers.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body)

    def log_request(self, code: int | str = "-", size: int | str = "-") -> None:
        pass

    def log_error(self, format: str, *args: Any) -> None:
        if self.logs_errors:
            super().log_error(format, *args)


class MetricsHandler(QuietHandler):
    server: MetricsServer

    def do_GET(self) -> None:
        try:
            page = self.server.page_at(self.path)
        except UnavailableError as error:
            self.respond(503, str(error))
        else:
            self.respond(200, page)


class MetricsServer(ThreadingHTTPServer):
    """A server on all addresses of the pod. `page_at` returns the text for a path, or raises UnavailableError."""

    def __init__(
        self, port: int, page_at: Callable[[str], str], handler: type[MetricsHandler] = MetricsHandler
    ) -> None:
        super().__init__(("", port), handler)
        self.page_at = page_at

    def serve_in_background(self) -> None:
        threading.Thread(target=self.serve_forever, daemon=True).start()
