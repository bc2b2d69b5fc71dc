"""What the checks of `smoke --ml` on GPUs ask of a platform, and what they skip on a busy one."""

import json
from unittest.mock import Mock

import pytest

from mlops_infra.app.smoke.result import Result
from mlops_infra.cli.smoke_ml import _outcome, _planned
from mlops_infra.client import self_test_gpus
from mlops_infra.client.base.gpu_types import SHARED, WHOLE, affinity_for_node
from mlops_infra.pod.contract.order import Gpus

L4 = "580.95.05, 8.9, NVIDIA L4"


class Platform:
    """A mock of a platform with one node, which has four GPUs. It notes what is started."""

    def __init__(self, folder):
        self.card = L4
        self.resource = WHOLE
        self.used = {}
        self.quota = None
        self.queue = []
        self.started = []
        self.test = Mock(folder=folder, facts=[])
        self.test.log.side_effect = lambda run: ["mlops: installed", self.card, "passed: fine"]
        self.test.call.return_value = json.dumps({"choices": [{"message": {"content": "Hello"}}]})
        self.client = self.test.client
        self.client.prepare_run.side_effect = self.prepare_run
        self.client.prepare_version.return_value.submission.gpus = Gpus()
        self.client.session.api.side_effect = self.api
        self.client.session.published.side_effect = lambda name: {"used": {"gpu-1": self.used}, "queue": self.queue}
        self.client.session.items.return_value = [{"spec": {"nodeName": "gpu-1"}}]

    def prepare_run(self, command, options, **_):
        self.started.append((command, options))
        return Mock(gpus=Gpus())

    def api(self, method, path, **_):
        if path != "nodes/gpu-1":
            return self.quota
        allocatable = {self.resource: "4", "cpu": "16", "memory": "64Gi"}
        status = {"conditions": [{"type": "Ready", "status": "True"}], "allocatable": allocatable}
        return {"metadata": {"name": "gpu-1"}, "spec": {}, "status": status}

    def not_passed(self):
        """Runs the checks on GPUs, and returns the details of those that have not passed."""
        outcomes = [_outcome(*check) for check in _planned(self.test, ["gpu-1"], vllm=True)[4:]]
        return {check.id.split(".")[1]: f"{check.result}: {check.details}" for check in outcomes if not check.is_ok}


@pytest.fixture
def platform(tmp_path, monkeypatch):
    monkeypatch.setattr(self_test_gpus, "attempts", lambda seconds, pause: range(2))
    monkeypatch.setattr(self_test_gpus, "run_of", Mock())
    monkeypatch.setattr(self_test_gpus, "stop", Mock())
    return Platform(tmp_path)


def test_an_idle_host_gets_all_checks_and_the_all_reduce_gets_all_its_gpus(platform):
    assert platform.not_passed() == {}
    assert [options.gpus for _, options in platform.started] == ["1", "1", "1", "1", "4"]
    assert platform.started[-1][0] == ["torchrun", "gpu_check.py", "all-reduce", "cuda", "4"]
    assert all(options.priority == "low" and options.time for _, options in platform.started)
    assert platform.client.prepare_version.return_value.submission.gpus.affinity == affinity_for_node("gpu-1")
    assert platform.test.facts == ["gpu-1: NVIDIA L4, driver 580.95.05"]


@pytest.mark.parametrize("used", [{WHOLE: "4"}, {"cpu": "15.9"}, {"memory": str(63 * 2**30)}])
def test_nothing_is_started_on_a_full_host(platform, used):
    platform.used = used
    skipped = platform.not_passed()
    assert len(skipped) == 5 and skipped["cuda"].startswith("skipped: gpu-1 ")
    assert not platform.started and not platform.client.prepare_version.called


def test_one_run_of_a_user_costs_only_the_all_reduce(platform):
    platform.used = {WHOLE: "1"}
    assert platform.not_passed() == {"all-reduce": "skipped: gpu-1 is busy: 3 of its GPUs are free, and this needs 4"}


def test_vllm_shares_no_gpu_with_a_user(platform):
    platform.resource = SHARED
    platform.used = {SHARED: "1"}
    skipped = platform.not_passed()
    assert list(skipped) == ["all-reduce", "vllm"] and "time-sliced" in skipped["all-reduce"]
    assert {options.gpus for _, options in platform.started} == {"shared:1"}


def test_vllm_takes_no_gpu_from_the_endpoints_of_the_team(platform):
    platform.quota = {"status": {part: {f"requests.{WHOLE}": "2"} for part in ("hard", "used")}}
    assert "no guaranteed GPU left" in platform.not_passed()["vllm"]


def test_vllm_turns_no_guaranteed_run_into_a_borrower(platform):
    platform.client.session.namespace = "vision"
    platform.quota = {"status": {"hard": {f"requests.{WHOLE}": "2"}, "used": {f"requests.{WHOLE}": "0"}}}
    platform.queue = [{"team": "speech", "state": "guaranteed", "gpus": 2}]
    assert platform.not_passed() == {}
    platform.queue = [{"team": "vision", "state": "guaranteed", "gpus": 2}]
    assert "no guaranteed GPU left" in platform.not_passed()["vllm"]


def test_a_platform_without_a_queue_is_asked_for_no_priority(platform):
    platform.client.session.settings.has_queue = False
    platform.client.session.items.return_value = [{"metadata": {}, "spec": {"nodeName": "gpu-1", "containers": []}}]
    assert platform.not_passed() == {}
    assert not any(options.priority for _, options in platform.started)


def test_a_run_that_gets_no_node_is_stopped(platform):
    platform.client.session.items.return_value = []
    platform.client.get.return_value = Mock(has_ended=False, reason="it waits for 1 GPU")
    assert platform.not_passed()["cuda"] == "skipped: its run got no node within 120 s: it waits for 1 GPU"
    self_test_gpus.stop.assert_called_once()


@pytest.mark.parametrize(
    ("card", "package", "skipped"),
    [
        (L4, "torch", []),
        ("580.95.05, 7.0, Tesla V100", "torch<2.11", ["vllm"]),
        ("580.95.05, 6.1, Tesla P40", "torch<2.8", ["compile", "vllm"]),
    ],
)
def test_a_card_gets_the_torch_and_the_checks_that_fit(platform, card, package, skipped):
    platform.card = card
    assert list(platform.not_passed()) == skipped
    assert all(options.packages == [package] for _, options in platform.started[1:])


def test_the_stand_in_gets_one_run_and_no_download(platform):
    platform.card = "580.95.05, 8.6, Stand-in GPU"
    assert len(platform.not_passed()) == 5
    assert len(platform.started) == 1 and not platform.client.prepare_version.called


@pytest.mark.parametrize("answer", ["<html>", '{"choices": []}', '{"choices": [{"message": {"content": ""}}]}'])
def test_an_answer_without_text_fails(platform, answer):
    platform.test.call.return_value = answer
    assert platform.not_passed()["vllm"].startswith(f"{Result.FAILED}: vLLM on gpu-1 has answered without any text")
