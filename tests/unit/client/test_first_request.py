"""A release asks a replica's helper for the outcome of the engine's first request."""

import time
from contextlib import ExitStack
from email import message_from_bytes
from http.server import ThreadingHTTPServer
from threading import Thread

import pytest

from mlops_infra.pod.common.metrics import MetricsHandler, QuietHandler
from mlops_infra.pod.serving import first_request
from mlops_infra.pod.serving.first_request import CHAT, RERANK, TRANSCRIPTIONS, FirstRequest, why_unanswered

POD = {"metadata": {"name": "a"}, "status": {"podIP": "127.0.0.1", "conditions": [{"type": "Ready", "status": "True"}]}}


def ticks():
    while True:
        yield 0
        time.sleep(0.01)


@pytest.fixture
def replica(monkeypatch):
    """Starts a helper for a path, and an engine that answers only `known`. Returns the engine's requests."""

    def serve(handler):
        server = stack.enter_context(ThreadingHTTPServer(("127.0.0.1", 0), handler))
        Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        stack.callback(server.shutdown)
        return server

    def start(path, known):
        received = []

        class Engine(QuietHandler):
            def do_POST(self):  # noqa: N802
                received.append(bytes(self.headers) + self.rfile.read(int(self.headers["Content-Length"])))
                self.respond(200 if self.path == known else 400, "no chat template")

        first = FirstRequest(serve(Engine).server_port, "org/name", path)
        helper = serve(MetricsHandler)
        helper.page_at = lambda _: first.outcome()
        monkeypatch.setattr(first_request, "METRICS_PORT", helper.server_port)
        return received

    with ExitStack() as stack:
        yield start


def test_a_failure_has_the_engines_words_and_is_not_repeated(replica):
    received = replica(CHAT, known=RERANK)
    for _ in range(2):
        assert f"{CHAT}: HTTP 400 no chat template" in why_unanswered(lambda: [POD], ticks())
    assert len(received) == 1


def test_a_model_of_an_unknown_kind_has_to_answer_any_path(replica):
    replica("", known=RERANK)
    assert not why_unanswered(lambda: [POD], ticks())
    replica("", known="")
    assert why_unanswered(lambda: [POD], ticks())


def test_a_model_for_speech_gets_a_sound(replica):
    received = replica(TRANSCRIPTIONS, known=TRANSCRIPTIONS)
    assert not why_unanswered(lambda: [POD], ticks())
    model, sound = (part.get_payload(decode=True) for part in message_from_bytes(received[0]).get_payload())
    assert (model, sound[:4]) == (b"org/name", b"RIFF")


def test_silence_is_no_success():
    assert "got no answer" in why_unanswered(list, range(10**6))
