"""The real gateway on loopback, in front of a stand-in for the served program."""

import json
import socket
import time
from contextlib import ExitStack, closing
from http.client import HTTPConnection, IncompleteRead
from threading import Event
from types import SimpleNamespace

import pytest

from mlops_infra.pod.gateway import Gateway, Handler, Proxy, Status, WebServer

KEY = {"Authorization": "Bearer key"}


class StandInProgram(Handler):
    def do_GET(self):  # noqa: N802 - http.server's name
        body = self.rfile.read(int(self.headers.get("Content-Length", 0))).decode()
        self.server.seen.append((self.path, self.headers["Authorization"], body))
        if self.path in ("/stream", "/cut"):
            self.wfile.write(b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n3\r\none\r\n")
            self.close_connection = True
            if self.path == "/stream" and self.server.go_on.wait(60):
                self.wfile.write(b"3\r\ntwo\r\n0\r\n\r\n")
        else:
            self.reply(500 if self.path == "/bad" else 200, body)

    do_POST = do_HEAD = do_GET  # noqa: N815 - http.server's names


@pytest.fixture
def site(monkeypatch):
    serve = WebServer.serve_forever
    monkeypatch.setattr(WebServer, "serve_forever", lambda self: serve(self, 0.005))  # It stops sooner.
    gateway = Gateway(0, "key", "", 'name="a"')
    with ExitStack() as stack:
        servers = [stack.enter_context(gateway.listen(one, "127.0.0.1", 0)) for one in (StandInProgram, Proxy, Status)]
        for server in servers:
            stack.callback(server.shutdown)
        program = servers[0]
        gateway.port, program.seen, program.go_on = program.server_port, [], Event()
        proxy, status = (stack.enter_context(closing(HTTPConnection(*one.server_address, 60))) for one in servers[1:])
        yield SimpleNamespace(gateway=gateway, program=program, proxy=proxy, status=status)


def call(connection, path="/", body=None, headers=KEY, method="GET"):
    connection.request(method, path, body, headers)
    with connection.getresponse() as answer:
        return answer.status, answer.read()


@pytest.mark.parametrize("given", [None, "Bearer", "Bearer ke", "Bearer kéy", "Basic key"])
def test_only_the_key_opens_it_and_the_program_never_sees_it(site, given):
    assert call(site.proxy, "/", b"a" * 200_000, {"Authorization": given} if given else {}, "POST")[0] == 401
    assert call(site.proxy, "/a?b=%20", b"body", method="POST") == (200, b"body")
    assert site.program.seen == [("/a?b=%20", None, "body")]


def test_a_public_program_may_check_logins_itself(site):
    site.gateway.key = ""
    assert call(site.proxy, headers={"Authorization": "own"})[0] == 200
    assert site.program.seen == [("/", "own", "")]


def test_head_and_chunked_bodies_leave_the_connection_usable(site):
    for method, answer in (("POST", b"a" * 70_001), ("HEAD", b""), ("POST", b"a" * 70_001)):
        assert call(site.proxy, body=iter([b"a", b"a" * 70_000]), method=method) == (200, answer)


@pytest.mark.parametrize("length", ["-1", "many"])
def test_a_malformed_request_is_not_passed_on(site, length):
    assert (call(site.proxy, headers=KEY | {"Content-Length": length})[0], site.program.seen) == (400, [])


def test_the_start_of_an_answer_arrives_before_its_end_exists(site):
    site.proxy.request("GET", "/stream", headers=KEY)
    with site.proxy.getresponse() as answer:
        assert answer.read(3) == b"one"
        site.program.go_on.set()
        assert answer.read() == b"two"


def test_half_an_answer_is_a_failure(site):
    with pytest.raises(IncompleteRead):
        call(site.proxy, "/cut")
    assert site.gateway.codes[502] == 1


def test_a_program_that_is_away(site):
    with socket.socket() as deaf:
        deaf.bind(("127.0.0.1", 0))
        site.gateway.port = deaf.getsockname()[1]
        status, body = call(site.proxy)
        assert (status, list(json.loads(body)), call(site.status)[0]) == (502, ["error"], 503)


@pytest.mark.parametrize(("health", "status"), [("", 200), ("/good", 200), ("/bad", 503)])
def test_readiness(site, health, status):
    site.gateway.health = health
    assert call(site.status)[0] == status


def test_metrics(site):
    for path, headers in (("/", KEY), ("/", KEY), ("/bad", KEY), ("/", {})):
        call(site.proxy, path, headers=headers)
    while site.gateway.active:
        time.sleep(0.005)
    lines = call(site.status, "/metrics")[1].decode().splitlines()
    for code, count in {200: 2, 401: 1, 500: 1, 502: 0}.items():
        assert f'mlops_endpoint_requests_total{{name="a",code="{code}"}} {count}' in lines
    assert 'mlops_endpoint_seconds_bucket{name="a",le="+Inf"} 4' in lines
