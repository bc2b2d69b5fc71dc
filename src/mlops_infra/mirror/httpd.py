"""The HTTP server of the mirror, a separate process: `python -m mlops_infra.mirror.httpd DIRECTORY ADDRESS PORT`.

It serves only some folders, because the same directory contains the signing key and the storage of the registry.
The listings of `python/` are an index of packages (PEP 503).
"""

from __future__ import annotations

import io
import json
import re
import sys
from datetime import UTC, datetime
from functools import partial
from http import HTTPStatus
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any
from urllib.parse import quote

from mlops_infra.mirror import hub

__all__ = ["MirrorHandler", "MirrorHttpServer", "main"]

SERVED = frozenset({"apt", "conda", "files", "python"})


class MirrorHttpServer(ThreadingHTTPServer):
    """A server that ignores aborted connections instead of printing a traceback."""

    daemon_threads = True
    request_queue_size = 128

    def handle_error(self, request: Any, client_address: Any) -> None:
        return


class MirrorHandler(SimpleHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    server_version = "mlops-infra-mirror"
    timeout = 60
    disable_nagle_algorithm = True

    def send_head(self) -> Any:
        if self.path.startswith("/huggingface/"):
            answer = hub.answer(Path(self.directory, "huggingface"), self.path.removeprefix("/huggingface/"))
            if isinstance(answer.body, Path):
                return self._send_file(answer.body, answer.headers)
            body = json.dumps(answer.body).encode()
            self._send_headers(answer.status, len(body), answer.headers | {"Content-Type": "application/json"})
            return io.BytesIO(body)
        path = Path(self.translate_path(self.path))
        inside = path.relative_to(self.directory) if path.is_relative_to(self.directory) else Path()
        hidden = any(part.startswith(".") for part in inside.parts)
        if not inside.parts or inside.parts[0] not in SERVED or hidden:
            self.send_error(HTTPStatus.NOT_FOUND)
            return None
        if inside.parts[0] == "python" and path.is_file():
            return self._send_file(path, {"Cache-Control": "max-age=31536000, immutable"})
        if inside.parts[:-1] == ("python",) and path.is_dir() and self.path.endswith("/"):
            body = "".join(("<!DOCTYPE html>\n", *map(_link, sorted(path.glob("[!.]*"))))).encode()
            self._send_headers(HTTPStatus.OK, len(body), {"Content-Type": "text/html"})
            return io.BytesIO(body)
        return super().send_head()

    def _send_file(self, path: Path, headers: dict[str, str]) -> None:
        """With ranges: uv then reads only the metadata of a wheel to resolve, and downloads can be continued."""
        size = path.stat().st_size
        status, start, end = HTTPStatus.OK, 0, size
        headers = headers | {"Accept-Ranges": "bytes", "Content-Type": "application/octet-stream"}
        asked = re.fullmatch(r"bytes=(\d+)-(\d*)", self.headers.get("Range", ""))
        if asked and int(asked[1]) <= (last := min(int(asked[2] or size), size - 1)):
            status, start, end = HTTPStatus.PARTIAL_CONTENT, int(asked[1]), last + 1
            headers["Content-Range"] = f"bytes {start}-{last}/{size}"
        self._send_headers(status, end - start, headers)
        if self.command == "GET" and size:
            with path.open("rb") as file:
                self.connection.sendfile(file, start, end - start)

    def _send_headers(self, status: HTTPStatus, length: int, headers: dict[str, str]) -> None:
        self.send_response(status)
        for name, value in (headers | {"Content-Length": str(length)}).items():
            self.send_header(name, value)
        self.end_headers()

    def log_message(self, format: str, *args: Any) -> None:
        return


def _link(file: Path) -> str:
    """For a project with `exclude-newer`, uv ignores files without the time of their upload."""
    name, uploaded = quote(file.name), datetime.fromtimestamp(file.stat().st_mtime, UTC)
    return f'<a href="{name}" data-upload-time="{uploaded:%FT%TZ}">{name}</a>\n'


def main(arguments: list[str]) -> None:
    directory, address, port = arguments
    handler = partial(MirrorHandler, directory=str(Path(directory).resolve()))
    with MirrorHttpServer((address, int(port)), handler) as server:
        server.serve_forever()


if __name__ == "__main__":
    main(sys.argv[1:])
