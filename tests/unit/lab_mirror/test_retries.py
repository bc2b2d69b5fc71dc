"""Downloads from a local server that fails at first, with both HTTP clients of the mirror."""

import hashlib
import http.server
import ssl
import subprocess
import threading
import time
from email.utils import formatdate
from types import SimpleNamespace

import httpx
import pytest

from mlops_infra.mirror import retries
from mlops_infra.mirror.download import download
from mlops_infra.mirror.homes import Homes
from mlops_infra.mirror.progress import MirrorError, say_through

CONTENT = b"the content of a layer"
SHA256 = hashlib.sha256(CONTENT).hexdigest()


class Handler(http.server.BaseHTTPRequestHandler):
    """Answers with the server's `faults` first: `closed`, `cut`, or a status and its Retry-After."""

    def do_GET(self):
        fault = self.server.faults.pop(0) if self.server.faults else "200"
        if fault == "closed":
            return
        status, _, retry_after = fault.replace("cut", "200").partition(" ")
        self.send_response(int(status))
        self.send_header("Content-Length", str(len(CONTENT)))
        if retry_after:
            self.send_header("Retry-After", retry_after)
        self.end_headers()
        self.wfile.write(CONTENT[:5] if fault == "cut" else CONTENT)

    def log_message(self, *_):
        pass


@pytest.fixture
def pauses(monkeypatch):
    taken = []
    monkeypatch.setattr(retries, "time", SimpleNamespace(sleep=taken.append, time=time.time))
    return taken


@pytest.fixture
def server():
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler) as made:
        threading.Thread(target=made.serve_forever, args=(0.01,)).start()
        yield made
        made.shutdown()


@pytest.fixture(params=["document", "file", "added file"])
def fetch(request, server, tmp_path):
    def fetched(*faults, scheme="http"):
        server.faults = list(faults)
        url = f"{scheme}://127.0.0.1:{server.server_port}/file"
        if request.param == "document":
            return Homes().document(url)
        if request.param == "file":
            Homes().download(url, SHA256, tmp_path / "file")
        else:
            with httpx.Client() as client:
                download(client, url, tmp_path / "file", SHA256, remedy="log in", say=say_through(None))
        return (tmp_path / "file").read_bytes()

    return fetched


def test_a_download_survives_errors_of_the_server_and_broken_connections(fetch, pauses):
    assert fetch("503", "closed", "cut", "429 soon") == CONTENT
    assert pauses == [1, 2, 4, 8]


def test_it_waits_as_long_as_the_site_asks(fetch, pauses):
    assert fetch("429 30", f"503 {formatdate(time.time() + 100, usegmt=True)}") == CONTENT
    assert pauses == [30, pytest.approx(100, abs=20)]


def test_a_long_wait_is_left_to_the_user(fetch, pauses):
    with pytest.raises(MirrorError) as caught:
        fetch("429 3600")
    assert pauses == []
    assert "wait 60 minutes; then run the same command again" in caught.value.remedy


def test_the_attempts_end_with_the_advice_to_run_the_command_again(fetch, pauses, tmp_path):
    with pytest.raises(MirrorError) as caught:
        fetch(*["502"] * 5)
    assert caught.value.details == "502 Bad Gateway (the last of 5 attempts)"
    assert (caught.value.cause, caught.value.remedy) == ("", retries.RESUME)
    assert not (tmp_path / "file").exists()


def test_a_refusal_is_not_repeated(fetch, pauses):
    with pytest.raises(MirrorError) as caught:
        fetch("403")
    assert (caught.value.details, pauses) == ("403 Forbidden", [])


def test_an_unknown_ca_is_named_at_once(fetch, pauses, server, tmp_path):
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(self_signed(tmp_path))
    server.get_request = lambda: accept_with_tls(server.socket, context)
    with pytest.raises(MirrorError) as caught:
        fetch(scheme="https")
    assert "SSL_CERT_FILE" in caught.value.remedy
    assert pauses == []


def accept_with_tls(listener, context):
    connection, address = listener.accept()
    return context.wrap_socket(connection, server_side=True), address


def self_signed(directory):
    file = directory / "server.pem"
    options = ["-x509", "-newkey", "ed25519", "-nodes", "-subj", "/CN=test", "-keyout", file, "-out", file]
    subprocess.run(["openssl", "req", *options], check=True, capture_output=True)
    return file
