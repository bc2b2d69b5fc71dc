"""A join that failed because etcd or the API was busy is tried again in the same run."""

from __future__ import annotations

from dataclasses import replace

import pytest

from mlops_infra.core import Outcome, Phase, Script, Step
from mlops_infra.engine import run_operation
from mlops_infra.engine.run import Engine, Settings
from mlops_infra.operations.evidence import marker
from mlops_infra.operations.kubeadm import Joiner, kubeadm_join
from mlops_infra.testing.platform import FakePlatform, FakeWire, ScriptFailed
from mlops_infra.transport.errors import LinkLost

BUSY = "error execution phase etcd-join: error creating local etcd static pod manifest file: context deadline exceeded"
SICK = "[kubelet-check] The kubelet is not healthy after 4m0s\nerror execution phase wait: context deadline exceeded"
DIES = "the host loses its power"
JOINED = ("kubelet.conf", "admin.conf", "manifests/kube-apiserver.yaml")


@pytest.mark.parametrize(
    ("errors", "outcome", "done"),
    [
        ([BUSY, BUSY], Outcome.CHANGED, "mint join mint join mint join"),
        ([BUSY] * 3, Outcome.FAILED, "mint join mint join mint join drop-learner"),
        ([DIES], Outcome.IN_DOUBT, "mint join drop-learner"),
        ([SICK], Outcome.FAILED, "mint join drop-learner"),
        (["error execution phase preflight: [ERROR Port-6443]"], Outcome.FAILED, "mint join drop-learner"),
    ],
)
def test_a_join_gets_new_inputs_for_each_attempt_and_leaves_no_learner(tmp_path, monkeypatch, errors, outcome, done):
    monkeypatch.setattr(run_operation.time, "sleep", lambda seconds: None)
    platform, calls, left = FakePlatform("seed", "m"), [], list(errors)

    def join(host):
        calls.append("join")
        host.files = {marker("kubeadm-join"): b""}
        if left == [DIES]:
            host.down = True
            raise LinkLost("the link broke", host="m")
        if left:
            raise ScriptFailed(1, left.pop(0))
        host.files = dict.fromkeys([*(f"/etc/kubernetes/{name}" for name in JOINED), "/var/lib/etcd/member"], b"")

    real = kubeadm_join(Joiner("m", "10.0.0.2", "master", "https://api", {}), seed="seed", kubernetes="1.31.4")
    platform.scripts = {
        "join": join,
        real.inputs[0].script: lambda host: calls.append("mint"),
        real.after_failure.script: lambda host: calls.append("drop-learner"),
    }
    phase = Phase("join", "Join", (Step("join", "m", operations=(replace(real, script=lambda _: Script("join")),)),))
    with Engine(platform, platform.targets(), [phase], Settings("demo", (), tmp_path), wire=FakeWire(platform)) as run:
        (result,) = run.apply().results
    assert (result.outcome, " ".join(calls)) == (outcome, done)
