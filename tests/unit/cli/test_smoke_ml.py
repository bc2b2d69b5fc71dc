"""What `smoke --ml` decides without a platform, and its report, which people paste into bug reports."""

from pathlib import Path

import pytest

from mlops_infra.app.smoke.result import Result
from mlops_infra.cli.smoke_ml import _outcome, _planned, _versions
from mlops_infra.client.self_test import SelfTest
from mlops_infra.client.self_test_gpus import gpu_resource_of
from mlops_infra.errors import InfraError
from mlops_infra.kube.node import Node
from mlops_infra.model.load import load_cluster


def test_no_part_of_a_failure_has_the_login_of_an_address():
    index = "https://ada:s3cr3t@pypi.example.com/simple"

    def check():
        raise InfraError(f"{index} is away", details=f"GET {index}", cause=f"{index} refuses", remedy=f"curl {index}")

    outcome = _outcome("ml.run", "a run", check)
    assert outcome.result is Result.FAILED
    assert "s3cr3t" not in repr(outcome) and repr(outcome).count("https://pypi.example.com/simple") == 4


def test_the_end_of_a_long_log_is_kept():
    def check():
        raise InfraError("The run has failed", details="a line\n" * 1000 + "RuntimeError: no driver")

    first, *_, last = _outcome("ml.run", "a run", check).details.splitlines()
    assert (first, last) == ("The run has failed", "RuntimeError: no driver")


def test_a_failed_login_is_reported_and_a_missing_gpu_check_is_named(tmp_path, monkeypatch):
    monkeypatch.setenv("MLOPS_HOME", str(tmp_path / "home"))
    test = SelfTest(tmp_path / "project", tmp_path / "no-grant", print)
    report = {id_: _outcome(id_, title, check) for id_, title, check in _planned(test, [], vllm=False)}
    assert [check.result for check in report.values()] == [Result.FAILED, *[Result.SKIPPED] * 4]
    assert "mlops-infra ml status" in report["ml.login"].remedy and "no host has `gpu`" in report["ml.cuda"].details
    assert test.clean_up() == []


def test_the_report_has_the_versions_of_the_enabled_services_only():
    cluster = load_cluster(Path(__file__).parents[3] / "examples/five-hosts/cluster.yaml").cluster
    report = "\n".join(_versions(cluster))
    for name in ("mlflow", "garage", "kueue", "traefik"):
        assert f"{name} {getattr(cluster.versions, name)}" in report
    assert "ingress_nginx" not in report


def taint(key, effect="NoSchedule"):
    return {"taints": [{"key": key, "effect": effect}]}


@pytest.mark.parametrize(
    ("spec", "ready", "resource", "result", "details"),
    [
        ({}, "True", "nvidia.com/gpu", Result.OK, "nvidia.com/gpu"),
        ({}, "True", "nvidia.com/gpu.shared", Result.OK, "nvidia.com/gpu.shared"),
        (taint("nvidia.com/gpu"), "True", "nvidia.com/gpu", Result.OK, "nvidia.com/gpu"),
        (taint("old", "PreferNoSchedule"), "True", "nvidia.com/gpu", Result.OK, "nvidia.com/gpu"),
        (taint("lab"), "True", "nvidia.com/gpu", Result.SKIPPED, "the taint lab keeps all runs of mlops off gpu-1"),
        ({"unschedulable": True}, "Unknown", "nvidia.com/gpu", Result.SKIPPED, "gpu-1 is out of service"),
        ({}, "Unknown", "nvidia.com/gpu", Result.FAILED, "gpu-1 is not Ready"),
        ({}, "True", "cpu", Result.FAILED, "gpu-1 offers no GPU to Kubernetes"),
    ],
)
def test_a_gpu_host_is_asked_for_what_it_offers(spec, ready, resource, result, details):
    status = {"conditions": [{"type": "Ready", "status": ready}], "allocatable": {resource: "2"}}
    node = Node({"metadata": {"name": "gpu-1"}, "spec": spec, "status": status})
    outcome = _outcome("ml.cuda.gpu-1", "a GPU", lambda: gpu_resource_of(node))
    assert (outcome.result, outcome.details) == (result, details)
