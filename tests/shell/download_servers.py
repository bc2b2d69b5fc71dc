"""Servers on loopback that stand in for an apt repository, a registry with tokens, and a proxy."""

import contextlib
import hashlib
import http.server
import json
import select
import socket
import ssl
import threading
from base64 import b64encode
from dataclasses import dataclass, field
from urllib.parse import urlsplit

TOKEN = "token-of-the-registry"


@dataclass
class Site:
    """`images`: tags and digests by the path of a repository below /v2/. `status`: the response to everything."""

    files: dict = field(default_factory=dict)
    images: dict = field(default_factory=dict)
    login: str = ""
    wants_token: bool = False
    redirect: str = ""
    status: int = 0
    asked: list = field(default_factory=list)
    url: str = ""
    tunnel_to: int = 0

    def publish(self, path, key, packages, index_at="Packages"):
        """A signed repository. `packages`: `name=version`, or a pair of that and the content of its file."""
        index = ""
        for one in packages:
            text, content = (one, b"x") if isinstance(one, str) else one
            name, version = text.split("=")
            self.files[f"{path}/{name}_{version}.deb"] = content
            index += (
                f"Package: {name}\nVersion: {version}\nArchitecture: all\nProvides: virtual-{name}\n"
                f"Size: {len(content)}\nFilename: ./{name}_{version}.deb\n"
                f"SHA256: {hashlib.sha256(content).hexdigest()}\n\n"
            )
        sums = f"{hashlib.sha256(index.encode()).hexdigest()} {len(index)} {index_at}"
        self.files[f"{path}/{index_at}"] = index.encode()
        self.files[f"{path}/InRelease"] = key.clearsign(
            f"Date: Thu, 01 Jan 2026 00:00:00 UTC\nSHA256:\n {sums}\n".encode()
        )


class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_GET(self):
        site, path = self.server.site, urlsplit(self.path).path.replace("/./", "/")
        authorization = self.headers.get("Authorization", "")
        site.asked.append((self.command, self.path, authorization))
        if site.status:
            return self.answer(site.status)
        if site.redirect:
            return self.answer(307, Location=site.redirect + path)
        if site.wants_token and path != "/token":
            if authorization != f"Bearer {TOKEN}":
                return self.answer(401, **{"WWW-Authenticate": f'Bearer realm="{site.url}/token",service="here"'})
        elif site.login and authorization != f"Basic {b64encode(site.login.encode()).decode()}":
            return self.answer(401, **{"WWW-Authenticate": 'Basic realm="here"'})
        if path == "/token":
            return self.answer(200, json.dumps({"token": TOKEN}).encode())
        repository, _, reference = path.replace("/v2/", "/").lstrip("/").partition("/manifests/")
        if reference in site.images.get(repository, ()):
            return self.answer(200, b"{}")
        tags = [tag for tag in site.images.get(repository.removesuffix("/tags/list"), ()) if ":" not in tag]
        if tags and repository.endswith("/tags/list"):
            if "last=" in self.path:
                return self.answer(200, json.dumps({"tags": tags[1:]}).encode())
            return self.answer(200, json.dumps({"tags": tags[:1]}).encode(), Link=f'<{path}?last=1>; rel="next"')
        return self.answer(200, site.files[path]) if path in site.files else self.answer(404)

    do_HEAD = do_GET  # noqa: N815

    def do_CONNECT(self):
        """Connects every name to one local server."""
        self.server.site.asked.append((self.command, self.path, ""))
        self.close_connection = True
        if not self.server.site.tunnel_to:
            self.answer(403)
            return
        with socket.create_connection(("127.0.0.1", self.server.site.tunnel_to)) as other:
            self.wfile.write(b"HTTP/1.1 200 OK\r\n\r\n")
            peer = {other: self.connection, self.connection: other}
            with contextlib.suppress(OSError):
                while data := (ready := select.select(peer, (), ())[0][0]).recv(65536):
                    peer[ready].sendall(data)

    def answer(self, status, body=b"", **headers):
        self.send_response(status)
        for name, value in {**headers, "Content-Length": str(len(body))}.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(b"" if self.command == "HEAD" else body)

    def log_message(self, *_):
        pass


@contextlib.contextmanager
def serving(certificate=None):
    """`certificate`: a file with certificate and key, for https."""
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        server.site = Site(url=f"http{'s' * bool(certificate)}://127.0.0.1:{server.server_port}")
        server.socket.listen(64)
        if certificate:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            context.load_cert_chain(certificate)
            server.socket = context.wrap_socket(server.socket, server_side=True)
        thread = threading.Thread(target=server.serve_forever, kwargs={"poll_interval": 0.01})
        thread.start()
        try:
            yield server.site
        finally:
            server.shutdown()
            thread.join()
