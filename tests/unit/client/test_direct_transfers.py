"""A pod's packs go around MLflow's proxy where that works. One local server stands in for MLflow and its store."""

import json
import socket
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from threading import Thread

import pytest
from stand_in_platform import VARIABLES
from stand_in_store import ARTIFACTS

from mlops_infra.pod.common.direct_transfers import DOWNLOAD_ROUTE, UPLOAD_ROUTE
from mlops_infra.pod.common.notes import obstacle
from mlops_infra.pod.common.tracking import Tracking
from mlops_infra.pod.common.web import RequestError
from mlops_infra.pod.contract.notes import STORE_IS_FULL

PACK = f"{ARTIFACTS}/snapshots/packs-0/{'0' * 64}"
CONTENT = b"x" * 2**20


class Handler(BaseHTTPRequestHandler):
    def answer(self):
        self.rfile.read(int(self.headers.get("Content-Length", 0)))
        part = "store" if self.path == "/bucket/key?signature" else "proxy"
        body = CONTENT if self.command == "GET" else b""
        if self.path.startswith((UPLOAD_ROUTE, DOWNLOAD_ROUTE)):
            part = "signer"
            body = json.dumps({"url": f"http://127.0.0.1:{self.server.store_port}/bucket/key?signature"}).encode()
        assert ("Authorization" in self.headers) == (part != "store")
        self.server.asked.append(part)
        if part in self.server.failures:
            body = b'{"message": "The object store is full."}'
        self.send_response(self.server.failures.get(part, 200))
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    do_GET = do_PUT = do_POST = answer  # noqa: N815


@pytest.fixture
def server(monkeypatch):
    monkeypatch.setenv("no_proxy", "*")
    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as started:
        started.asked = []
        started.failures = {}
        started.store_port = started.server_port
        Thread(target=started.serve_forever, args=(0.01,)).start()
        yield started
        started.shutdown()


def requests_of_a_round_trip(server, path=PACK, **options):
    tracking = Tracking(VARIABLES | {"MLFLOW_TRACKING_URI": f"http://127.0.0.1:{server.server_port}"}, 0, **options)
    tracking.upload(path, CONTENT)
    assert tracking.download(path) == CONTENT
    return " ".join(server.asked)


def test_a_pod_reaches_the_store_without_showing_it_its_login(server):
    assert requests_of_a_round_trip(server) == "signer store signer store"


@pytest.mark.parametrize("options", [{"uses_proxy": True}, {"path": f"{ARTIFACTS}/mlops.json"}])
def test_a_laptop_and_other_artifacts_use_the_proxy(server, options):
    assert requests_of_a_round_trip(server, **options) == "proxy proxy"


def test_an_older_platform_is_not_asked_for_each_pack(server):
    server.failures = {"signer": 404}
    assert requests_of_a_round_trip(server) == "signer proxy proxy"


def test_an_unreachable_store_leaves_the_proxy(server):
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        server.store_port = closed.getsockname()[1]
        assert requests_of_a_round_trip(server) == "signer proxy proxy"


def test_the_proxy_explains_a_refusal_of_the_store(server):
    server.failures = {"store": 403, "proxy": 400}
    with pytest.raises(RequestError) as raised:
        requests_of_a_round_trip(server)
    assert obstacle(raised.value) == STORE_IS_FULL
