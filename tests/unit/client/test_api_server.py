"""How a session reaches the Kubernetes API, with real TLS and proxies on the loopback."""

import asyncio
import gzip
import json
import select
import socket
import ssl
from contextlib import ExitStack, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from socketserver import StreamRequestHandler, ThreadingTCPServer
from threading import Thread
from types import SimpleNamespace

import pytest
import wsproto
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

from company_ca import make_ca, sign
from mlops_infra.client.base.login import Login
from mlops_infra.client.base.session import Session
from mlops_infra.client.runs.forwarding import Forwarding, open_local_port
from mlops_infra.errors import UnreachableError
from mlops_infra.pod.common import api

NAME = "api.mlops.internal"


class Api(BaseHTTPRequestHandler):
    """Answers with who has asked."""

    def do_GET(self):
        who = {"has_certificate": bool(self.connection.getpeercert()), "token": self.headers["Authorization"]}
        if self.headers["Upgrade"]:
            self.stream(json.dumps(who).encode())
            return
        body = gzip.compress(json.dumps(who).encode())
        self.send_response(200)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Encoding", "gzip")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def stream(self, who):
        """Speaks as the kubelet does: a message begins with its channel. It sends `who` back with each one."""
        connection = wsproto.WSConnection(wsproto.ConnectionType.SERVER)
        headers = [(name.lower().encode(), value.encode()) for name, value in self.headers.items()]
        connection.initiate_upgrade_connection(headers, self.path)
        protocols = next(connection.events()).subprotocols
        self.wfile.write(connection.send(wsproto.events.AcceptConnection(protocols[0] if protocols else None)))
        if self.path.endswith("/portforward?ports=8888"):
            for channel in (b"\0", b"\1"):
                self.wfile.write(connection.send(wsproto.events.BytesMessage(channel + (8888).to_bytes(2, "little"))))
        with suppress(OSError):
            while data := self.rfile.read1():
                connection.receive_data(data)
                for event in connection.events():
                    if isinstance(event, wsproto.events.BytesMessage):
                        self.wfile.write(connection.send(wsproto.events.BytesMessage(bytes(event.data) + who)))

    def log_message(self, *_):
        pass


class Proxy(StreamRequestHandler):
    """Speaks SOCKS5 and HTTP, notes the name that it is asked for, and always connects to the API."""

    def handle(self):
        if self.rfile.read(1) == b"\5":
            self.rfile.read(self.rfile.read(1)[0])
            self.wfile.write(b"\5\0")
            is_address = self.rfile.read(4)[3] == 1
            name = self.rfile.read(4 if is_address else self.rfile.read(1)[0])
            self.rfile.read(2)
            self.server.names.append(socket.inet_ntoa(name) if is_address else name.decode())
            self.wfile.write(b"\5\0\0\1" + bytes(6))
        else:
            self.server.names.append(self.rfile.readline().split()[1].decode().partition(":")[0])
            while self.rfile.readline().strip():
                pass
            self.wfile.write(b"HTTP/1.1 200 OK\r\n\r\n")
        with socket.create_connection(self.server.target) as target, suppress(OSError):
            other = {target: self.connection, self.connection: target}
            while data := (ready := select.select(other, [], [])[0][0]).recv(2**16):
                other[ready].sendall(data)


@pytest.fixture
def site(tmp_path, monkeypatch):
    for name in ("https_proxy", "all_proxy", "no_proxy"):
        monkeypatch.delenv(name, raising=False)
        monkeypatch.delenv(name.upper(), raising=False)
    ca = make_ca()
    leaf = sign(ca, {x509.SubjectAlternativeName([x509.DNSName(NAME)]): False}, ec.generate_private_key(ec.SECP256R1()))
    both = tmp_path / "both.pem"
    both.write_text(leaf.pem + leaf.key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()).decode())
    (tmp_path / "ca.crt").write_text(ca.pem)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(both)
    context.load_verify_locations(cadata=ca.pem)
    context.verify_mode = ssl.CERT_OPTIONAL

    def session(**cluster):
        cluster = {"server": f"https://{NAME}", "certificate-authority": str(tmp_path / "ca.crt"), **cluster}
        user = {"client-certificate": str(both), "client-key": str(both)}
        (tmp_path / "config").write_text(json.dumps({"clusters": [{"cluster": cluster}], "users": [{"user": user}]}))
        variables = {"KUBECONFIG": str(tmp_path / "config"), "MLFLOW_TRACKING_URI": "https://mlflow.ml.test"}
        return Session(Login("ada", "ml", "apps", "", variables))

    with ExitStack() as stack:
        server = stack.enter_context(ThreadingHTTPServer(("127.0.0.1", 0), Api))
        server.socket = context.wrap_socket(server.socket, server_side=True)
        proxy = stack.enter_context(ThreadingTCPServer(("127.0.0.1", 0), Proxy))
        proxy.daemon_threads = True
        proxy.target = server.server_address
        proxy.names = []
        for each in (server, proxy):
            Thread(target=each.serve_forever, args=(0.01,), daemon=True).start()
            stack.callback(each.shutdown)
        yield SimpleNamespace(
            session=session,
            url=f"https://127.0.0.1:{server.server_port}",
            proxy=f"127.0.0.1:{proxy.server_address[1]}",
            proxied=proxy.names,
        )


def test_the_grant_shows_its_certificate_to_the_server_with_the_given_name(site):
    session = site.session(server=site.url, **{"tls-server-name": NAME})
    assert session.api("GET", "pods") == {"has_certificate": True, "token": None}


def test_a_kubeconfig_that_kubectl_has_written_again_has_relative_paths(site, tmp_path):
    session = site.session()
    (tmp_path / "config").write_text(
        f"clusters:\n- cluster:\n    certificate-authority: ca.crt\n    server: {site.url}\n"
        f"    tls-server-name: {NAME}\n"
        "users:\n- user:\n    client-certificate: both.pem\n    client-key: both.pem\n"
    )
    assert session.api("GET", "pods")["has_certificate"]


def test_a_server_with_another_name_is_refused(site):
    with pytest.raises(UnreachableError, match="does not have a valid certificate"):
        site.session(server=site.url, **{"tls-server-name": "other.test"}).api("GET", "pods")


@pytest.mark.parametrize("scheme", ["http", "socks5"])
@pytest.mark.parametrize("place", ["proxy-url", "HTTPS_PROXY", "ALL_PROXY"])
def test_a_proxy_is_used_and_resolves_the_name(site, monkeypatch, scheme, place):
    monkeypatch.setenv(place, f"{scheme}://{site.proxy}")
    assert site.session(**{place: f"{scheme}://{site.proxy}"}).api("GET", "pods")["has_certificate"]
    assert site.proxied == [NAME]


def test_the_hint_for_a_dead_proxy_has_a_value_that_works(site, monkeypatch):
    cluster = {"server": site.url, "tls-server-name": NAME}
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        monkeypatch.setenv("HTTPS_PROXY", f"127.0.0.1:{closed.getsockname()[1]}")
        with pytest.raises(UnreachableError) as caught:
            site.session(**cluster).api("GET", "pods")
        assert "NO_PROXY=127.0.0.1,.ml.test;" in caught.value.remedy
        monkeypatch.setenv("NO_PROXY", "127.0.0.1,.ml.test")
        assert site.session(**cluster).api("GET", "pods")


def test_the_hint_needs_no_kubeconfig_that_a_new_login_has_deleted(site, tmp_path, monkeypatch):
    monkeypatch.setenv("HTTPS_PROXY", site.proxy)
    session = site.session(**{"tls-server-name": "other.test"})
    with pytest.raises(UnreachableError):
        session.api("GET", "pods")
    (tmp_path / "config").unlink()
    with pytest.raises(UnreachableError) as caught:
        session.api("GET", "pods")
    assert f"NO_PROXY={NAME},.ml.test;" in caught.value.remedy


def test_inside_a_run_each_request_has_the_present_token(site, tmp_path, monkeypatch):
    monkeypatch.setattr(api, "ACCOUNT_FOLDER", tmp_path)
    monkeypatch.setenv("KUBERNETES_SERVICE_HOST", NAME)
    monkeypatch.setenv("HTTPS_PROXY", site.proxy)
    session = Session(Login("ada", "ml", "apps", "", {}))
    for token in ("first", "second"):
        (tmp_path / "token").write_text(token)
        assert session.api("GET", "pods") == {"has_certificate": False, "token": f"Bearer {token}"}
        assert through_exec(session) == {"has_certificate": False, "token": f"Bearer {token}"}


def through_exec(session):
    async def talk():
        async with asyncio.timeout(30), session.execute("pod", "program", "serve") as stream:
            await stream.send_bytes(b"\0")
            return json.loads((await stream.receive_bytes())[1:])

    return session.start(talk()).result()


@pytest.mark.parametrize("scheme", ["", "http", "socks5"])
def test_websockets_and_watches_expect_the_given_name_also_through_a_proxy(site, scheme):
    cluster = {"server": site.url, "proxy-url": scheme and f"{scheme}://{site.proxy}"}
    session = site.session(**cluster, **{"tls-server-name": NAME})
    assert session.api("GET", "pods") == through_exec(session) == {"has_certificate": True, "token": None}
    session.start(session.watch("pods", "", lambda: None)).result(30)
    assert site.proxied == (["127.0.0.1"] * 3 if scheme else [])
    with pytest.raises(Exception, match="CERTIFICATE_VERIFY_FAILED"):
        through_exec(site.session(**cluster, **{"tls-server-name": "other.test"}))


def test_a_forwarded_port_passes_data_both_ways(site):
    session = site.session(server=site.url, **{"tls-server-name": NAME})
    pod = {"metadata": {"name": "pod", "creationTimestamp": ""}}
    listener = open_local_port(0, 0)
    Forwarding(session, listener, 8888, lambda: [pod])
    with socket.create_connection(listener.getsockname(), 30) as browser:
        browser.sendall(b"asked")
        assert browser.recv(1000).startswith(b'asked{"has_certificate": true')
