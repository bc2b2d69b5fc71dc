"""The connections of the programs in pods: when they are reused, and how their failures are named."""

import subprocess
import sys
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest

from company_ca import make_ca, serve_tls
from mlops_infra.pod.common import connections
from mlops_infra.pod.common.s3 import Bucket
from mlops_infra.pod.common.web import RequestError, Server


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_GET(self):
        self.server.asked.append((self.path, self.headers))
        self.server.ports.add(self.client_address[1])
        _, _, target = self.path.partition("/to/")
        self.send_response(302 if target else 200)
        self.send_header("Location", target)
        self.close_connection = self.path == "/cut"
        self.send_header("Content-Length", "9" if self.close_connection else "2")
        self.end_headers()
        self.wfile.write(b"ok")

    do_DELETE = do_GET  # noqa: N815

    def log_message(self, *_):
        pass


@pytest.fixture
def site(monkeypatch):
    monkeypatch.setattr(connections, "_LONGEST_IDLE", float("inf"))
    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        server.asked = []
        server.ports = set()
        server.url = f"http://127.0.0.1:{server.server_port}"
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        yield server
        server.shutdown()


def test_a_connection_is_reused_unless_it_was_idle(site, monkeypatch):
    server = Server(site.url)
    assert [server.get_once("/") for _ in range(3)] == [b"ok"] * 3
    assert len(site.ports) == 1
    monkeypatch.setattr(connections, "_LONGEST_IDLE", -1)
    server.get_once("/")
    assert len(site.ports) == 2


def test_a_login_follows_a_redirect_only_to_the_same_server(site):
    server = Server(site.url, "Bearer token")
    server.get_once(f"/to/{site.url}/same")
    server.get_once(f"/to/http://localhost:{site.server_port}/other")
    logins = {path: headers["Authorization"] for path, headers in site.asked}
    assert (logins["/same"], logins["/other"]) == ("Bearer token", None)


def test_a_proxy_gets_the_whole_address_and_its_login(site, monkeypatch):
    monkeypatch.setenv("http_proxy", site.url.replace("//", "//ada:p%40ss@"))
    monkeypatch.setenv("no_proxy", "elsewhere.invalid")
    Server("http://mlflow.invalid", uses_proxy=True).get_once("/health")
    Server(site.url).get_once("/direct")
    assert [(path, headers["Proxy-Authorization"]) for path, headers in site.asked] == [
        ("http://mlflow.invalid/health", "Basic YWRhOnBAc3M="),
        ("/direct", None),
    ]


def test_a_callers_header_replaces_the_default_in_any_case(site):
    Server(site.url).request("GET", "/", None, {"content-type": "text/plain"}, timeout=20)
    assert site.asked[0][1].get_all("Content-Type") == ["text/plain"]


def test_the_dots_in_a_key_stay(site):
    Bucket("bucket", {"AWS_ENDPOINT_URL": site.url}, 0).delete("a/../b")
    assert site.asked[0][0] == "/bucket/a/../b"


def test_a_failure_is_named_without_the_classes_of_the_library(site, tmp_path):
    with pytest.raises(RequestError, match=r": the download was interrupted$"):
        Server(site.url).send("GET", "/cut", to=tmp_path / "file")
    site.shutdown()
    site.server_close()
    with pytest.raises(RequestError, match=r"\d: \[Errno \d+\] Connection refused$"):
        Server(site.url).get_once("/")


def test_a_refused_certificate_is_explained(tmp_path):
    with serve_tls(make_ca(), tmp_path) as url, pytest.raises(RequestError, match="unable to get local issuer"):
        Server(url).get_once("/")


DOWNLOAD = """
import pathlib, sys
sys.path.insert(0, sys.argv[1])
import urllib3
assert urllib3.__version__.startswith("1.26.")
import mlops_infra.client.api, mlops_infra.pod.node_cache.weights
from mlops_infra.pod.common.web import RequestError, Server
folder = pathlib.Path(sys.argv[1])
try:
    Server(sys.argv[2], ca_file=str(folder / "trusted.crt")).send("GET", "", to=folder / "file")
    print((folder / "file").read_text())
except RequestError as error:
    print(error.message)
"""


@pytest.mark.tools
def test_a_projects_urllib3_of_version_1_works_too(site, tmp_path):
    libraries = tmp_path / "libraries"
    subprocess.run([sys.executable, "-m", "pip", "install", "-q", "--target", libraries, "urllib3<2"], check=True)
    ca = make_ca()
    (libraries / "trusted.crt").write_text(ca.pem)

    def download(url):
        return subprocess.check_output([sys.executable, "-c", DOWNLOAD, libraries, url], text=True).strip()

    assert download(f"{site.url}/cut") == "the download was interrupted"
    with serve_tls(ca, tmp_path) as url:
        assert download(url) == "hello"
    with serve_tls(ca, tmp_path, certified_address="192.0.2.1") as url:
        assert "doesn't match" in download(url)
    with serve_tls(make_ca(), tmp_path) as url:
        assert "unable to get local issuer" in download(url)
