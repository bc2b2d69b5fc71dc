"""The stand-in's process: `python -m public_sites.server HOME` serves DNS, HTTP and HTTPS as HOME/server.json says."""

import json
import re
import ssl
import sys
import threading
from contextlib import suppress
from email.utils import formatdate
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from socketserver import ThreadingTCPServer, UDPServer
from urllib.parse import parse_qs, unquote, urlsplit

from public_sites import pypi, registries
from public_sites.answer import Answer, file_below, redirect
from public_sites.archives import KUBERNETES_CDN
from public_sites.names import NameHandler

WEBHOOKS = "hooks.example.com"
"""Accepts every POST, like a chat service."""
_KUBERNETES_HOST = KUBERNETES_CDN.partition("/")[0]
_RELEASE_ASSETS = "release-assets.githubusercontent.com"
_DEBIAN = "deb.debian.org"
_WITH_FILES = ("download.docker.com", "nvidia.github.io", "raw.githubusercontent.com", "github.com", _RELEASE_ASSETS)
HOSTS = ("pkgs.k8s.io", _KUBERNETES_HOST, _DEBIAN, *_WITH_FILES, *registries.HOSTS, *pypi.HOSTS, WEBHOOKS)


class _Web(ThreadingTCPServer):
    allow_reuse_address = True
    daemon_threads = True
    request_queue_size = 128

    def __init__(self, home, settings, images, tls):
        self.home = home
        self.python = Path(settings["python"])
        self.images = images
        self.tls = tls
        super().__init__((settings["address"], 443 if tls else 80), _Handler)

    def finish_request(self, request, client_address):
        """Runs in the connection's own thread, so a slow handshake holds up nobody else."""
        with suppress(OSError):
            if self.tls:
                request = self.tls.wrap_socket(request, server_side=True)
            with request:
                super().finish_request(request, client_address)


class _Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    timeout = 120
    disable_nagle_algorithm = True

    def do_GET(self):
        host = self.headers.get("Host", "").partition(":")[0]
        url = urlsplit(self.path)
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        answer = self._answer(host, unquote(url.path), parse_qs(url.query))
        record = {
            "client": self.client_address[0],
            "agent": self.headers.get("User-Agent", ""),
            "method": self.command,
            "host": host,
            "path": unquote(url.path),
            "status": answer.status,
            "body": body.decode(errors="replace"),
        }
        with (self.server.home / "requests.jsonl").open("ab", buffering=0) as log:
            log.write(json.dumps(record).encode() + b"\n")
        self._send(answer)

    do_HEAD = do_POST = do_GET  # noqa: N815

    def _answer(self, host, path, query):
        www = self.server.home / "www"
        if host not in HOSTS:
            return Answer(421)
        if not self.server.tls and host != _DEBIAN:
            return redirect(301, f"https://{host}{self.path}")
        if self.command == "POST":
            return Answer(200 if host == WEBHOOKS else 405)
        if host in registries.HOSTS:
            return self.server.images.answer(self.command, host, path, query, self.headers)
        if host in pypi.HOSTS:
            return pypi.answer(self.server.python, host, path, self.headers)
        if host == "pkgs.k8s.io":
            return redirect(302, f"https://{KUBERNETES_CDN}{self.path}")
        if host == "github.com" and (www / host / path.lstrip("/")).is_file():
            return redirect(302, f"https://{_RELEASE_ASSETS}{self.path}?signature=stand-in")
        if host == _RELEASE_ASSETS:
            return file_below(www / "github.com", path)
        # The bucket behind pkgs.k8s.io cannot be listed, so it does not admit that a file is missing.
        return file_below(www / host, path, missing=403 if host == _KUBERNETES_HOST else 404)

    def _send(self, answer):
        if isinstance(answer.body, Path):
            self._send_file(answer.body, answer.headers)
            return
        self._send_headers(answer.status, answer.headers, len(answer.body))
        if self.command != "HEAD":
            self.wfile.write(answer.body)

    def _send_file(self, path, headers):
        size = path.stat().st_size
        headers = headers | {"Accept-Ranges": "bytes", "Last-Modified": formatdate(path.stat().st_mtime, usegmt=True)}
        status = 200
        part = range(size)
        asked = re.fullmatch(r"bytes=(\d+)-(\d*)", self.headers.get("Range", ""))
        if asked and int(asked[1]) < size:
            status = 206
            part = part[int(asked[1]) : int(asked[2] or size) + 1]
            headers["Content-Range"] = f"bytes {part.start}-{part.stop - 1}/{size}"
        self._send_headers(status, headers, len(part))
        if self.command == "HEAD":
            return
        with path.open("rb") as file:
            file.seek(part.start)
            for start in part[:: 2**20]:
                self.wfile.write(file.read(min(2**20, part.stop - start)))

    def _send_headers(self, status, headers, length):
        self.send_response(status)
        for name, value in (headers | {"Content-Length": str(length)}).items():
            self.send_header(name, value)
        self.end_headers()

    def log_message(self, *words):
        pass


def main(home):
    settings = json.loads((home / "server.json").read_text())
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(settings["certificate"], settings["key"])
    images = registries.Registries(home / "images", settings["token_seconds"], settings["token_uses"])
    servers = [_Web(home, settings, images, tls), _Web(home, settings, images, None)]
    for address, names in settings["name_servers"].items():
        servers.append(UDPServer((address, 53), NameHandler))
        servers[-1].addresses = names
    for server in servers:
        threading.Thread(target=server.serve_forever).start()
    (home / "ready").touch()


if __name__ == "__main__":
    main(Path(sys.argv[1]))
    # A thread cannot start another one once the main thread has ended.
    threading.Event().wait()
