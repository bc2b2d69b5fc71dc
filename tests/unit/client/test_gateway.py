"""The real HAProxy and its helper on loopback, in front of a stand-in for the served program."""

import base64
import json
import re
import socket
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, suppress
from http.client import HTTPConnection, IncompleteRead
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from threading import Event, Thread
from types import SimpleNamespace

import pytest

from local_replica import free_port, local_gateway, until

pytestmark = pytest.mark.tools

CUT_OFF = -1
KEY = {"Authorization": "Bearer key"}
PASSWORD = {"Authorization": f"Basic {base64.b64encode(b'anybody:key').decode()}"}
PREFLIGHT = {"Origin": "https://app.test", "Access-Control-Request-Method": "POST"}


class StandInProgram(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def log_message(self, *_):
        pass

    def do_GET(self):
        server = self.server
        if self.path == "/early":
            return self.answer(413, b"too much")
        size = self.read_body()
        server.seen.append((self.path, self.headers["Authorization"], size))
        if self.path == "/hang":
            with suppress(OSError):
                self.rfile.read(1)
            server.was_left.set()
        elif self.path == "/socket":
            self.wfile.write(b"HTTP/1.1 101 Switching Protocols\r\nUpgrade: websocket\r\nConnection: upgrade\r\n")
            self.wfile.write(b"Sec-WebSocket-Accept: ICX+Yqv66kxgM0FcWaLWlFLwTAI=\r\n\r\n")
            self.wfile.write(self.rfile.read(4).upper())
            self.rfile.read(1)
        elif self.path.startswith(("/events", "/download")):
            kind = b"text/event-stream" if self.path.startswith("/events") else b"text/plain"
            self.wfile.write(b"HTTP/1.1 200 OK\r\nContent-Type: %s\r\nTransfer-Encoding: chunked\r\n\r\n" % kind)
            self.wfile.write(b"3\r\none\r\n")
            server.go_on.wait(60)
            with suppress(OSError):
                self.end_answer()
        elif self.path.startswith("/framed/"):
            self.answer_and_close(*self.path.split("/")[2:])
        elif self.path != "/slow" or server.go_on.wait(60):
            self.answer({"/bad": 500, "/busy": 503}.get(self.path, 200), b"%d" % size)
        self.close_connection = True
        return None

    do_POST = do_OPTIONS = do_GET  # noqa: N815 - http.server's names

    def answer_and_close(self, framing, size):
        body = b"a" * int(size)
        head, rest = {
            "length": (b"HTTP/1.1 200 OK\r\nContent-Length: %d" % len(body), body),
            "chunks": (b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked", b"%x\r\n%s\r\n0\r\n\r\n" % (len(body), body)),
            "close": (b"HTTP/1.0 200 OK", body),
        }[framing]
        self.wfile.write(head + b"\r\n\r\n")
        # Long enough for the gateway to pass the head on, while the body and the end arrive in one packet.
        time.sleep(0.002)
        self.connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_CORK, 1)
        self.wfile.write(rest)

    def end_answer(self):
        if self.path.endswith("/cut-after-more"):
            # These bytes and the end of the connection arrive in one packet.
            self.connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_CORK, 1)
            self.wfile.write(b"3\r\ntwo\r\n")
        elif not self.path.endswith("/cut"):
            self.wfile.write(b"3\r\ntwo\r\n0\r\n\r\n")

    def read_body(self):
        if "Transfer-Encoding" not in self.headers:
            return len(self.rfile.read(int(self.headers.get("Content-Length", 0))))
        size = 0
        while line := self.rfile.readline().strip():
            if line == b"0":
                return size
            size += len(self.rfile.read(int(line, 16) + 2)) - 2
            self.server.has_begun.set()
        return CUT_OFF

    def answer(self, status, body):
        with suppress(OSError):
            self.wfile.write(b"HTTP/1.1 %d X\r\nContent-Length: %d\r\n\r\n%s" % (status, len(body), body))
        self.close_connection = True


@contextmanager
def started(address="127.0.0.1", **settings):
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    with type("Server", (ThreadingHTTPServer,), {"address_family": family})((address, 0), StandInProgram) as program:
        program.seen, program.go_on, program.was_left, program.has_begun = [], Event(), Event(), Event()
        Thread(target=program.serve_forever, args=(0.01,), daemon=True).start()
        try:
            with local_gateway(program.server_port, **settings) as gateway:
                yield SimpleNamespace(gateway=gateway, program=program)
        finally:
            program.go_on.set()
            program.shutdown()


@pytest.fixture
def site():
    with started() as made:
        yield made


@contextmanager
def asking(site, path="/", body=None, headers=KEY, method="GET"):
    with closing(HTTPConnection("127.0.0.1", site.gateway.port, 60)) as connection:
        connection.request(method, path, body, headers)
        yield connection


def call(site, *arguments, **options):
    with asking(site, *arguments, **options) as connection, connection.getresponse() as answer:
        return answer.status, answer.read(), answer.headers


def statuses(site, total):
    until(lambda: site.gateway.counts().statuses.total() >= total)
    return +site.gateway.counts().statuses


def test_only_a_key_opens_it_and_the_program_never_sees_that(site):
    wrong = ["Bearer", "Bearer ke", "Bearer kéy", "Basic key", "Bearer loaded", "key", "Basic a2V5Og=="]
    for headers in ({}, *({"Authorization": text} for text in wrong)):
        status, _, answer = call(site, "/", b"a" * 200_000, headers, "POST")
        assert status == 401 and answer["WWW-Authenticate"].startswith("Basic realm="), headers
    for headers in (KEY, {"Authorization": "bearer key"}, PASSWORD):
        assert call(site, "/a?b=%20", b"body", headers, "POST")[:2] == (200, b"4")
    assert site.program.seen == [("/a?b=%20", None, 4)] * 3


def test_only_the_public_paths_of_an_engine_are_reached():
    with started(program="engine") as site:
        for path in ("/pause", "/v1/models/../../pause", "/v1/models/x", "/v1/load_lora_adapter", "//v1/models"):
            assert call(site, path)[0] == 404, path
        assert (call(site, "/v1/models?a=b")[0], call(site, "/v1/models", headers={})[0]) == (200, 401)
        assert [path for path, *_ in site.program.seen] == ["/v1/models?a=b"]


def test_a_page_of_another_site_cannot_use_the_browsers_password(site):
    own, other = {"Origin": f"https://127.0.0.1:{site.gateway.port}"}, {"Origin": "https://other.test"}
    asked = [PASSWORD | own, PASSWORD | other, PASSWORD | {"Origin": "null"}, KEY | other]
    assert [call(site, headers=headers)[0] for headers in asked] == [200, 403, 403, 200]


def test_a_preflight_reaches_nothing_and_counts_for_nothing(site):
    headers = PREFLIGHT | {"Access-Control-Request-Headers": "authorization, content-type"}
    status, body, answer = call(site, "/", b"smuggled", headers, "OPTIONS")
    assert (status, body, answer["Access-Control-Allow-Headers"]) == (204, b"", "authorization, content-type")
    assert "Access-Control-Allow-Credentials" not in answer and call(site, "/", None, PREFLIGHT, "OPTIONS")[0] == 204
    assert call(site, headers={}, method="OPTIONS")[0] == call(site, headers=PREFLIGHT)[0] == 401
    assert site.program.seen == [] and statuses(site, 2) == {401: 2}


def test_a_public_program_may_check_logins_itself():
    with started(key="") as site:
        assert call(site, headers={"Authorization": "own"} | PREFLIGHT, method="OPTIONS")[0] == 200
        assert site.program.seen == [("/", "own", 0)] and site.gateway.page("/ready")


def test_keys_change_under_load_and_requests_are_counted_by_caller(site):
    site.gateway.set_keys({"KEY": "key", "key.shop": "first"})
    done = Event()

    def keep_calling():
        return {call(site)[0] for _ in iter(done.is_set, True)}

    with ThreadPoolExecutor() as pool:
        seen = pool.submit(keep_calling)
        try:
            site.gateway.set_keys({"KEY": "key", "key.shop": "second", "old.shop": "first"})
            both = [call(site, headers={"Authorization": f"Bearer {key}"})[0] for key in ("first", "second")]
            site.gateway.set_keys({"KEY": "key"})
            withdrawn = call(site, headers={"Authorization": "Bearer second"})[0]
        finally:
            done.set()
    assert (seen.result(), both, withdrawn) == ({200}, [200, 200], 401)
    for labels in ('caller="shop",key="old",code="200"} 1', 'caller="shop",key="",code="200"} 1'):
        until(lambda labels=labels: labels in site.gateway.page("/metrics"))


def test_a_body_streams_and_one_above_the_limit_is_refused_without_memory(site):
    def parts(count):
        yield b"a"
        assert site.program.has_begun.wait(60)
        yield from [b"a" * 2**20] * count

    def peak():
        return int(re.search(r"VmHWM:\s*(\d+)", Path(f"/proc/{site.gateway.proxy.pid}/status").read_text())[1])

    before = peak()
    assert call(site, body=parts(99), method="POST")[:2] == (200, b"%d" % (99 * 2**20 + 1))
    assert call(site, headers=KEY | {"Content-Length": str(100 * 2**20 + 1)}, method="POST")[0] == 413
    status, body = call(site, body=parts(130), method="POST")[:2]
    assert status == 413 and b"larger than 100 MiB" in body
    with pytest.raises(OSError):
        call(site, body=parts(1000), method="POST")
    assert peak() - before < 8000 and statuses(site, 4) == {200: 1, 413: 3}
    until(lambda: len(site.program.seen) == 3)
    assert [size for _, _, size in site.program.seen[1:]] == [CUT_OFF, CUT_OFF]


def test_an_engine_refuses_a_large_body_without_a_length_in_the_form_of_openai():
    with started(program="engine") as site:
        status, body, _ = call(site, "/v1/completions", iter([b"a" * 2**20] * 101), method="POST")
    assert (status, json.loads(body)) == (413, {"error": {"message": "The request is larger than 100 MiB."}})


def test_an_early_answer_of_the_program_arrives(site):
    assert call(site, "/early", b"a" * 1000, KEY | {"Content-Length": "5000000"}, "POST")[:2] == (413, b"too much")


def test_the_start_of_an_answer_arrives_before_its_end_exists(site):
    with asking(site, "/events") as connection, connection.getresponse() as answer:
        assert answer.read(3) == b"one" and site.gateway.counts().open_answers == 1
        site.program.go_on.set()
        assert answer.read() == b"two"


def test_a_websocket_passes_and_is_neither_waiting_nor_slow(site):
    upgrade = {
        "Connection": "Upgrade",
        "Upgrade": "websocket",
        "Sec-WebSocket-Key": "A" * 22 + "==",
        "Sec-WebSocket-Version": "13",
    }
    with asking(site, "/socket", headers=PASSWORD | upgrade) as connection:
        assert connection.sock.recv(1000).startswith(b"HTTP/1.1 101")
        connection.sock.sendall(b"ping")
        assert connection.sock.recv(1000) == b"PING"
        counts = site.gateway.counts()
    assert not counts.waiting and not counts.open_answers
    assert statuses(site, 1) == {101: 1} and not site.gateway.counts().milliseconds


def test_a_caller_who_leaves_ends_the_request_and_that_counts_as_failed(site):
    with asking(site, "/hang"):
        until(lambda: site.gateway.counts().waiting_for(1) == 1)
    assert site.program.was_left.wait(60) and statuses(site, 1) == {499: 1}
    assert not site.gateway.counts().waiting


@pytest.mark.parametrize(("path", "status", "left_streams"), [("/events", 200, 1), ("/download", 499, 0)])
def test_only_a_stream_of_events_may_be_left_before_its_end(site, path, status, left_streams):
    with asking(site, path) as connection, connection.getresponse() as answer:
        answer.read(3)
    assert statuses(site, 1) == {status: 1} and site.gateway.counts().left_streams == left_streams


@pytest.mark.parametrize("path", ["/download/cut", "/download/cut-after-more", "/events/cut-after-more"])
def test_half_an_answer_is_a_failure_of_the_program(site, path):
    with asking(site, path) as connection, connection.getresponse() as answer:
        assert answer.read(3) == b"one"
        site.program.go_on.set()
        with pytest.raises(IncompleteRead):
            answer.read()
    assert statuses(site, 1) == {502: 1}


@pytest.mark.parametrize("framing", ["length", "chunks", "close"])
def test_an_answer_arrives_whole_if_its_program_closes_at_once(site, framing):
    requests = [(size, is_chunked) for size in (3, 100_000, 3_000_000) for is_chunked in (False, True)] * 10
    for size, is_chunked in requests:
        body = iter([b"{}"]) if is_chunked else b"{}"
        status, content, _ = call(site, f"/framed/{framing}/{size}", body, method="POST")
        assert (status, len(content)) == (200, size)
    assert statuses(site, len(requests)) == {200: len(requests)}


def test_a_program_that_is_away():
    with local_gateway(free_port()) as gateway:
        site = SimpleNamespace(gateway=gateway)
        status, body, _ = call(site)
        assert (status, list(json.loads(body)), gateway.page("/ready")) == (502, ["error"], None)
        assert statuses(site, 1) == {502: 1}


@pytest.mark.parametrize(("health", "is_ready"), [("", True), ("/good", True), ("/bad", False)])
def test_readiness(health, is_ready):
    with started(health=health) as site:
        assert bool(site.gateway.page("/ready")) == is_ready


def test_a_replica_ends_only_after_its_last_answer(site):
    with asking(site, "/slow") as connection:
        assert site.gateway.page("/drained", timeout=10) is None
        site.program.go_on.set()
        assert connection.getresponse().status == 200
    assert site.gateway.page("/drained", timeout=60)


def test_the_metrics_keep_their_names(site):
    for path, headers in (("/", KEY), ("/", KEY), ("/bad", KEY), ("/busy", KEY), ("/", {})):
        call(site, path, headers=headers)
    assert statuses(site, 5) == {200: 2, 401: 1, 500: 1, 503: 1}
    text, labels = site.gateway.page("/metrics"), 'endpoint="e",version="v"'
    assert f'mlops_endpoint_requests_total{{{labels},caller="default",key="",code="502"}} 0\n' in text
    assert f'mlops_endpoint_seconds_bucket{{{labels},le="+Inf"}} 5\n' in text
    assert f"mlops_endpoint_hanging_requests{{{labels}}} 0\n" in text
    assert sum(map(int, re.findall(r'requests_total\{.*code="\d+"\} (\d+)', text))) == 5
