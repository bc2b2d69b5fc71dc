"""What the real HAProxy and its helper count for streams of events."""

import time
from contextlib import closing, contextmanager
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from threading import Thread

import pytest

from local_replica import local_gateway, until

pytestmark = pytest.mark.tools

TOKEN = b'data: {"choices":[{"delta":{"content":"Hi"}}]}\n\n'
ERRORS = [
    b'data: {"error":{"code":500,"message":"no room"}}\n\n',
    b'data: {"error": {"message": "no room"}}\n\ndata: [DONE]\n\n',
    b'data:{"error": "no room"}\n\n',
    b"event: error\r\ndata: no room\r\n\r\n",
    b'data: {"type":"error"}\n\n',
    b'data: {"response":{},"type":"response.failed"}\n\n',
    b'data: {"choices":[{"finish_reason":"error"}]}\n\n',
]
HARMLESS = [
    b'data: {"error": null}\n\ndata: {"error": ""}\n\ndata: {"error": 0.02}\n\n',
    b"event: errors\ndata: 0\n\n",
    rb'data: {"content":"\nevent: error\ndata: {\"error\":{\"finish_reason\":\"error\"}}"}' + b"\n\n",
]


class Echo(BaseHTTPRequestHandler):
    """Sends the body back, in chunks of the size in the header `Piece`, or with a length if that is 0."""

    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def do_POST(self):
        body = self.rfile.read(int(self.headers["Content-Length"]))
        size = int(self.headers["Piece"])
        assert "X-Api-Key" not in self.headers
        self.wfile.write(b"HTTP/1.1 200 OK\r\nContent-Type: %s\r\n" % self.headers["Accept"].encode())
        if not size:
            self.wfile.write(b"Content-Length: %d\r\n\r\n%s" % (len(body), body))
            return
        self.wfile.write(b"Transfer-Encoding: chunked\r\n\r\n")
        for start in range(0, len(body), size):
            time.sleep(0.001)
            piece = body[start : start + size]
            self.wfile.write(b"%x\r\n%s\r\n" % (len(piece), piece))
        self.wfile.write(b"0\r\n\r\n")


@contextmanager
def started(kind):
    with ThreadingHTTPServer(("127.0.0.1", 0), Echo) as program:
        Thread(target=program.serve_forever, args=(0.01,), daemon=True).start()
        try:
            with local_gateway(program.server_port, kind) as gateway:
                yield gateway
        finally:
            program.shutdown()


@pytest.fixture(scope="module")
def engine():
    with started("engine") as gateway:
        yield gateway


def counted(gateway, body, piece, kind="text/event-stream; charset=utf-8", login=("Authorization", "Bearer key")):
    """Returns the counts of one request, after it has checked that the answer arrives unchanged."""
    before = gateway.counts()
    with closing(HTTPConnection("127.0.0.1", gateway.port, 60)) as connection:
        connection.request("POST", "/v1/messages", body, dict([login], Piece=piece, Accept=kind))
        answer = connection.getresponse()
        assert answer.read() == body or answer.status == 401
        until(lambda: gateway.counts().since(before).statuses)
    return gateway.counts().since(before)


@pytest.mark.parametrize("error", ERRORS)
def test_an_error_event_is_a_failure_however_it_is_split(engine, error):
    for body, piece in ((error, 1), (TOKEN + error, 0), (TOKEN * 20_000 + error, 10**7)):
        counts = counted(engine, body, piece)
        assert (counts.statuses, counts.failed_streams, counts.paces) == ({500: 1}, 1, {})


@pytest.mark.parametrize("event", HARMLESS)
def test_an_event_that_only_speaks_of_errors_is_none(engine, event):
    assert counted(engine, event, 1).statuses == {200: 1}


def test_other_answers_are_not_read(engine):
    counts = counted(engine, ERRORS[0], 100, "text/plain")
    assert (counts.statuses, counts.paces) == ({200: 1}, {})


@pytest.mark.parametrize("piece", [5, 1000])
def test_each_token_is_counted_once(engine, piece):
    counts = counted(engine, b"data: a\n\n" * 100, piece)
    assert counts.paces == counts.milliseconds


def test_the_failed_stream_of_any_server_reaches_the_metrics():
    with started("http") as gateway:
        assert not counted(gateway, TOKEN, 100).paces
        assert counted(gateway, TOKEN + ERRORS[0], 100).has_read_streams
        assert 'caller="default",key="",code="500"} 1\n' in gateway.page("/metrics")


@pytest.mark.parametrize(("key", "status"), [("key", 200), ("wrong", 401), ("", 401), ("loaded", 401)])
def test_an_engine_takes_the_key_as_anthropics_clients_send_it(engine, key, status):
    assert counted(engine, TOKEN, 0, login=("X-Api-Key", key)).statuses == {status: 1}
