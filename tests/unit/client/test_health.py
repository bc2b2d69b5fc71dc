"""When a replica's program counts as stuck."""

import sys

import pytest

from local_replica import free_port, local_gateway, process, until
from mlops_infra.pod.common.web import RequestError
from mlops_infra.pod.serving import progress
from mlops_infra.pod.serving.health import Health


class Replica:
    def __init__(self):
        self.now = 0
        self.losses = 0
        self.health = Health(600, 30, lambda: self.losses, lambda: self.now)

    def after(self, seconds):
        self.now += seconds
        if self.health.why_dead():
            assert self.health.why_unready()
            return "dead"
        return "unready" if self.health.why_unready() else "ready"


@pytest.fixture
def replica():
    return Replica()


def test_a_program_that_hangs_gets_no_requests_and_is_then_restarted(replica):
    replica.losses += 1
    assert [replica.after(seconds) for seconds in (29, 2, 568, 2)] == ["ready", "unready", "unready", "dead"]


def test_a_slow_program_stays_ready_while_its_callers_wait(replica):
    assert [replica.after(599), replica.after(2)] == ["ready", "dead"]


@pytest.mark.parametrize(("seconds", "state"), [(100, "ready"), (601, "unready")])
def test_a_duration_is_usual_if_it_has_ended_without_a_restart(replica, seconds, state):
    replica.losses += 1
    replica.after(seconds)
    replica.health.note_progress()
    replica.losses += 1
    assert [replica.after(0), replica.after(290)] == ["ready", state]


def test_a_check_has_to_fail_without_a_break(replica):
    states = []
    for failure in ("500", "", "500", "refused"):
        replica.health.note_check(failure)
        replica.now += 400
        replica.health.note_progress()
        states.append(replica.after(0))
    assert states == ["unready", "ready", "unready", "dead"]


def test_a_restarted_program_inherits_nothing(replica):
    replica.losses += 1
    replica.health.note_check("500")
    assert replica.after(3600) == "dead"
    replica.health.note_start()
    assert replica.after(100) == "ready"


@pytest.mark.tools
def test_the_helper_answers_the_kubelet_through_a_failure_and_a_restart(tmp_path):
    port = free_port()
    server = [sys.executable, "-m", "http.server", "--bind", "127.0.0.1", port]
    with process(server, port, cwd=tmp_path), local_gateway(port, health="/well", hang_timeout=5) as gateway:
        assert not gateway.page("/started")
        until(lambda: not gateway.page("/ready") and not gateway.page("/alive"))
        (tmp_path / "well").touch()
        assert gateway.page("/started") and gateway.page("/alive") and gateway.page("/ready")


FROZEN = 'vllm:generation_tokens_total{engine="0"} 7.0\nvllm:num_requests_running 0\nprocess_cpu_seconds_total NOW'


@pytest.mark.parametrize(
    ("pages", "losses", "state"),
    [
        pytest.param({}, 0, "ready", id="idle"),
        pytest.param({}, 1, "dead", id="silent"),
        pytest.param({"/metrics": FROZEN}, 1, "dead", id="frozen-core"),
        pytest.param({"/metrics": FROZEN, "/v1/completions": 404}, 1, "dead", id="frozen-embedder"),
        pytest.param({"/metrics": FROZEN, "/v1/completions": "{}"}, 1, "ready", id="request-never-arrived"),
        pytest.param({"/metrics": "llamacpp:n_decode_total NOW"}, 1, "ready", id="long-answer"),
        pytest.param({"/metrics": "other 1"}, 1, "ready", id="no-counters"),
        pytest.param({"/metrics": 501}, 1, "ready", id="no-metrics"),
    ],
)
def test_an_engine_is_frozen_if_it_neither_counts_nor_answers(replica, monkeypatch, pages, losses, state):
    def request(_method, url, *_, **__):
        page = pages.get(url.removeprefix("http://127.0.0.1:1"), 0)
        if isinstance(page, int):
            raise RequestError(url, page, "")
        return page.replace("NOW", str(replica.now)).encode()

    monkeypatch.setattr(progress, "request", request)
    engine = progress.EngineProgress(1, replica.health, lambda: False)
    for _ in range(100):
        replica.losses += losses
        replica.now += 8
        if engine.is_made():
            replica.health.note_progress()
    assert replica.after(0) == state
