"""The model server's downloads, from a web server on loopback."""

import threading
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest

from mlops_infra.pod.contract.model_inputs import ALLOWED_MEDIA_DOMAINS
from mlops_infra.pod.inference import model_downloads
from mlops_infra.pod.inference.model_calls import RefusedError
from mlops_infra.pod.inference.model_downloads import Downloads, ForbiddenHostError


class Pages(BaseHTTPRequestHandler):
    def do_GET(self):
        self.server.paths.append(self.path)
        _, kind, *rest = self.path.split("/", 2)
        self.send_response({"to": 302, "loop": 302, "missing": 404}.get(kind, 200))
        self.send_header("Location", "".join(rest) or self.path)
        if kind == "cut":
            self.send_header("Content-Length", "100")
        self.end_headers()
        with suppress(OSError):
            self.wfile.write(b"file")
            while kind == "endless":
                self.wfile.write(bytes(2**16))
            while kind == "slow" and not self.server.has_ended.wait(0.01):
                self.wfile.write(b"a")


@pytest.fixture
def host(monkeypatch):
    monkeypatch.setenv(ALLOWED_MEDIA_DOMAINS, "files.invalid, 127.0.0.1")
    monkeypatch.setenv("no_proxy", "*")
    with ThreadingHTTPServer(("127.0.0.1", 0), Pages) as server:
        server.paths = []
        server.has_ended = threading.Event()
        server.url = f"http://127.0.0.1:{server.server_port}"
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        yield server
        server.has_ended.set()
        server.shutdown()


def test_an_allowed_host_is_asked_also_after_a_redirect(host):
    assert Downloads().get(f"{host.url}/to//a", "Row 1") == b"file"
    assert host.paths == ["/to//a", "/a"]


def test_no_host_is_allowed_by_default(host, monkeypatch):
    monkeypatch.delenv(ALLOWED_MEDIA_DOMAINS)
    with pytest.raises(ForbiddenHostError, match=f"Row 1 .* --env {ALLOWED_MEDIA_DOMAINS}=HOST"):
        Downloads().get(f"{host.url}/a", "Row 1")
    assert not host.paths


@pytest.mark.parametrize(
    "form",
    ["http://localhost:{}/a", "http://127.0.0.1@localhost:{}/a", "http://a@127.0.0.1:{}/a", "ftp://127.0.0.1:{}/a"],
)
def test_another_host_or_scheme_is_not_asked_even_by_a_redirect(host, form):
    url = form.format(host.server_port)
    for asked in (url, f"{host.url}/to/{url}"):
        with pytest.raises(ForbiddenHostError):
            Downloads().get(asked, "Row 1")
    assert host.paths == [f"/to/{url}"]


@pytest.mark.parametrize(
    ("path", "status", "said"),
    [("missing", 400, "answers 404"), ("loop", 400, "redirects"), ("cut", 400, "a part"), ("endless", 413, "64 MiB")],
)
def test_a_failed_download_is_refused_without_its_url(host, path, status, said):
    with pytest.raises(RefusedError, match=said) as refusal:
        Downloads().get(f"{host.url}/{path}", "Row 1")
    assert refusal.value.answer.status == status and host.url not in str(refusal.value)


def test_a_slow_host_does_not_hold_the_model(host, monkeypatch):
    monkeypatch.setattr(model_downloads, "_MOST_SECONDS", 0.2)
    with pytest.raises(RefusedError, match=r"may take 0\.2 s"):
        Downloads().get(f"{host.url}/slow", "Row 1")
