"""What the real HAProxy and its helper tell about single requests: headers, log lines, silences and records."""

import base64
import json
import time
from contextlib import closing, contextmanager
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from threading import Event, Thread

import pytest

from local_replica import local_gateway, until
from mlops_infra.pod.common.s3 import Entry
from mlops_infra.pod.common.web import RequestError, unavailable
from mlops_infra.pod.contract.endpoints import RECORD_DAYS, WATCHER_PERMIT
from mlops_infra.pod.serving import record_store
from mlops_infra.pod.serving.record_buffer import LARGEST_BODY
from mlops_infra.pod.serving.record_store import RecordStore
from mlops_infra.pod.serving.request_log import RequestLog

HEADERS = {"Authorization": "Bearer key"}
LARGE = 200_000


class Program(BaseHTTPRequestHandler):
    """Sends the body back with the status in its path. /silent begins a stream, and /crash gives no answer."""

    protocol_version = "HTTP/1.1"
    released = Event()

    def do_POST(self):
        body = self.rfile.read(int(self.headers["Content-Length"]))
        if self.path == "/crash":
            self.close_connection = True
        elif self.path == "/silent":
            self.wfile.write(
                b"HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\nTransfer-Encoding: chunked\r\n\r\n"
            )
            self.wfile.write(b"9\r\ndata: a\n\n\r\n")
            self.released.wait(60)
        else:
            head = f"HTTP/1.1 {self.path[1:4]} X\r\nSeen: {self.headers['mlops-request-id']}\r\n"
            # HAProxy does not answer for a program that breaks off a connection which it has used before.
            self.close_connection = True
            self.wfile.write(f"{head}Connection: close\r\nContent-Length: {len(body)}\r\n\r\n".encode() + body)


@contextmanager
def started(kind="http", **settings):
    with ThreadingHTTPServer(("127.0.0.1", 0), Program) as program:
        Thread(target=program.serve_forever, args=(0.01,), daemon=True).start()
        try:
            with local_gateway(program.server_port, kind, **settings) as gateway:
                yield gateway
        finally:
            program.shutdown()


def post(gateway, path, body=b"", headers=HEADERS):
    with closing(HTTPConnection("127.0.0.1", gateway.port, 60)) as connection:
        connection.request("POST", path, body, headers)
        answer = connection.getresponse()
        answer.body = answer.read()
        return answer


class StandInBucket(dict):
    is_away = False

    def write(self, key, parts):
        if self.is_away:
            raise unavailable("the store is away")
        self[key] = b"".join(parts)

    def entries(self, prefix, _):
        return (Entry(key, "", 0) for key in self if key.startswith(prefix))

    def delete(self, key):
        del self[key]

    def records(self):
        return [json.loads(line) for key in sorted(self) for line in self[key].splitlines()]


def store_for(gateway, monkeypatch):
    """Returns the bucket, and a function with one round of the watcher. It stands in for the kubelet too."""
    annotations = {RECORD_DAYS: "30"}
    metadata = {"name": "pod", "annotations": annotations, "labels": {"mlops/version": "v"}}

    def api(_method, _what, patch):
        annotations.update(patch["metadata"]["annotations"])
        (gateway.folder / "watcher").write_text(annotations[WATCHER_PERMIT])

    monkeypatch.setattr(record_store, "METRICS_PORT", gateway.helper_port)
    bucket = StandInBucket()
    store = RecordStore(api, bucket, "e")
    return bucket, lambda: store.store_from({"metadata": metadata, "status": {"podIP": "127.0.0.1"}})


@pytest.mark.tools
@pytest.mark.parametrize("kind", ["http", "model"])
def test_each_answer_names_its_version_and_its_request(kind):
    with started(kind) as gateway:
        forged = post(gateway, "/200", headers=HEADERS | {"mlops-request-id": "forged"})
        answers = [forged, post(gateway, "/500"), post(gateway, "/crash"), post(gateway, "/200", headers={})]
    assert [(answer.status, answer.getheader("mlops-version")) for answer in answers] == [
        (status, "v") for status in (200, 500, 502, 401)
    ]
    assert len({answer.getheader("mlops-request-id") for answer in answers}) == 4
    assert forged.getheader("Seen") == forged.getheader("mlops-request-id") != "forged"


@pytest.mark.tools
def test_a_failed_request_leaves_a_line_without_body_query_or_key(tmp_path):
    log = tmp_path / "log"
    with log.open("wb") as file, started(key="s3cret", helper_log=file) as gateway:
        login = {"Authorization": "Bearer s3cret"}
        post(gateway, "/200", b"private", login)
        post(gateway, "/" + "x" * 9000, b"private", {"Authorization": "Bearer private"})
        failed = post(gateway, "/400/a?private", b"private", login)
        until(lambda: log.read_text().count("failed request") == 2)
    assert f"failed request {failed.getheader('mlops-request-id')}: status 400 after " in log.read_text()
    assert log.read_text().endswith("ms, caller default: POST /400/a\n")
    assert "private" not in log.read_text() and "s3cret" not in log.read_text()


@pytest.mark.tools
def test_a_stream_that_falls_silent_is_seen_before_and_after_its_caller_leaves():
    with started() as gateway:
        with closing(HTTPConnection("127.0.0.1", gateway.port, 60)) as connection:
            connection.request("POST", "/silent", b"", HEADERS)
            answer = connection.getresponse()
            assert answer.readline() == b"data: a\n"
            until(lambda: max(gateway.counts().silences, default=0) > 10, 20)
        answer.close()
        until(lambda: gateway.counts().hung_streams == 1, 10)
        assert not gateway.counts().silences
        Program.released.set()


@pytest.mark.parametrize(("silence", "lines"), [("0", 0), ("-", 0), ("10", 1)])
def test_a_caller_who_stops_a_flowing_stream_is_no_failure(silence, lines):
    assert len(RequestLog().add_lines([f"200 3 CD KEY 1 1 - - - {silence} | id POST /".encode()])) == lines


@pytest.mark.tools
@pytest.mark.parametrize("kind", ["http", "model"])
def test_requests_and_answers_are_stored_once_also_if_the_store_was_away(kind, monkeypatch):
    bodies = ['{"name": "Zoë"}\n1 1 1 1 200 0 a b c d\n'.encode(), b"\xff\0", b"", b"x" * (LARGEST_BODY + 1)]
    with started(kind, record_share=100) as gateway:
        bucket, store = store_for(gateway, monkeypatch)
        post(gateway, "/200", b"without a key", {})
        answers = [post(gateway, "/200?a=1", body) for body in bodies]
        assert [answer.body for answer in answers] == bodies
        answers.append(post(gateway, "/crash", b"fatal"))
        answers += [post(gateway, "/200", b"y" * LARGE) for _ in range(12)]
        time.sleep(1.5)
        bucket.is_away = True
        with pytest.raises(RequestError):
            store()
        bucket.is_away = False
        store()
        store()
    assert "Zoë".encode() in b"".join(bucket.values())
    records = bucket.records()
    assert [record["id"] for record in records] == [answer.getheader("mlops-request-id") for answer in answers]
    text, binary, empty, large, crashed = records[:5]
    assert text | {"id": "", "time": "", "milliseconds": 0} == {
        "id": "",
        "time": "",
        "milliseconds": 0,
        "version": "v",
        "caller": "default",
        "method": "POST",
        "path": "/200?a=1",
        "status": 200,
        "request": bodies[0].decode(),
        "answer": bodies[0].decode(),
        "is_cut": False,
    }
    assert text["time"].startswith(time.strftime("%Y-%m", time.gmtime()))
    assert base64.b64decode(binary["answer_base64"]) == bodies[1] and empty["request"] == ""
    assert large["is_cut"] and len(large["request"]) == len(large["answer"]) == LARGEST_BODY
    assert all(record["answer"] == "y" * LARGE and not record["is_cut"] for record in records[5:])
    assert (crashed["status"], crashed["request"]) == (502, "fatal")


@pytest.mark.tools
def test_without_a_store_every_request_is_answered_and_the_loss_is_named(tmp_path):
    log = tmp_path / "log"
    with log.open("wb") as file, started(record_share=100, helper_log=file) as gateway:
        assert all(post(gateway, "/200", b"y" * LARGE).body == b"y" * LARGE for _ in range(150))
        until(lambda: "were not recorded" in log.read_text(), 10)


@pytest.mark.tools
def test_only_the_watchers_permit_opens_the_records(monkeypatch):
    with started(record_share=100) as gateway:
        store_for(gateway, monkeypatch)[1]()
        for permit in ("", (gateway.folder / "watcher").read_text()):
            with closing(HTTPConnection("127.0.0.1", gateway.helper_port, 60)) as connection:
                connection.request("POST", "/records", b'{"stored": 0}', {"Authorization": f"Bearer {permit}"})
                assert connection.getresponse().status == 403


def test_only_expired_records_of_this_endpoint_are_deleted():
    expired = "records/e/2026-01-01/1-pod.until-2026-01-31.jsonl"
    others = [
        "records/e/2026-01-02/1-pod.until-2026-02-01.jsonl",
        "records/e/notes.jsonl",
        expired.replace("/e/", "/e2/"),
    ]
    bucket = StandInBucket.fromkeys([expired, *others], b"")
    first_of_february = 1_769_904_000
    assert RecordStore(None, bucket, "e").delete_expired(first_of_february) == 1
    assert list(bucket) == others
