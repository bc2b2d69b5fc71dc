"""`smoke --full`: its objects, probes and checks."""

from __future__ import annotations

import base64
import json
import os
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import patch

import pytest

from mlops_infra.addons.logging.checks import logs_test
from mlops_infra.addons.metrics.checks import top_test
from mlops_infra.addons.monitoring.smoke import check_alerts, check_scraped, check_targets
from mlops_infra.addons.storage.checks import volume_test
from mlops_infra.app.site.context import open_site
from mlops_infra.app.smoke import basic as smoke_module
from mlops_infra.app.smoke import full as full_module
from mlops_infra.app.smoke.basic import run_smoke
from mlops_infra.app.smoke.basic_checks import ProbeResult, Result
from mlops_infra.app.smoke.from_workstation import families_at, prediction_at, repeat
from mlops_infra.app.smoke.full import ml_documents
from mlops_infra.app.smoke.full_checks import (
    FAMILIES,
    check_metrics,
    check_predictions,
    check_service_starts,
    parse_golden,
    parse_output,
)
from mlops_infra.errors import InfraError
from mlops_infra.render.examples import example_file
from mlops_infra.testing import FakeTransport
from mlops_infra.transport.session import Reply

GOLDEN = parse_golden(example_file("ml-service/app/golden.json"))
HOME = Path(__file__).resolve().parents[3] / "examples" / "ml-service"


def said(kind: str, text: object, rc: int = 0) -> str:
    content = text if isinstance(text, str) else json.dumps(text)
    return f"= {kind} {rc} {base64.b64encode(content.encode()).decode()}\n"


def query(*values: tuple[dict[str, str], str]) -> dict[str, Any]:
    return {"status": "success", "data": {"result": [{"metric": m, "value": [0, v]} for m, v in values]}}


def answers(place: str, off: float = 0.0) -> list[ProbeResult]:
    texts = [json.dumps({"power_kw": case.output + off}) for case in GOLDEN.cases]
    return [ProbeResult(f"{place}:{n}", "here", True, 0.1, text) for n, text in enumerate(texts)]


# --- what is deployed -----------------------------------------------------------------------------------------------


def test_the_example_is_deployed_with_a_fixed_number_of_pods(tmp_path: Path) -> None:
    made = ml_documents("ns", "x.invalid", ingress_class="nginx", has_pools=True, asked_for={"pool": "ours"})
    by_kind = {d["kind"]: d for d in made if d["metadata"]["name"] != "ml-service-lb"}
    assert {d["metadata"]["namespace"] for d in made} == {"ns"}
    assert by_kind["Deployment"]["spec"]["replicas"] == 2
    assert by_kind["Ingress"]["spec"]["rules"][0]["host"] == "x.invalid"
    assert by_kind["ConfigMap"]["data"]["service.py"] == (HOME / "app/service.py").read_text()
    assert "HorizontalPodAutoscaler" not in by_kind
    (balancer,) = [d for d in made if d["metadata"]["name"] == "ml-service-lb"]
    assert balancer["metadata"]["annotations"] == {"pool": "ours"}


def test_objects_that_the_platform_does_not_support_are_left_out() -> None:
    made = ml_documents("ns", "x.invalid", ingress_class=None, has_pools=False, asked_for={})
    assert [d["kind"] for d in made] == ["ConfigMap", "Deployment", "Service", "PodDisruptionBudget"]


# --- what answers mean ----------------------------------------------------------------------------------------------


def test_predictions_outside_of_the_tolerance_fail() -> None:
    probes = answers("ml-ingress", GOLDEN.tolerance / 2) + answers("ml-lb", 0.01)
    ingress, lb = check_predictions(probes, GOLDEN, {"ml-ingress", "ml-lb"})
    assert ingress.result is Result.OK
    assert lb.result is Result.FAILED
    assert str(GOLDEN.cases[0].output) in lb.details


def test_a_missing_endpoint_is_skipped_and_a_missing_probe_fails() -> None:
    ingress, lb = check_predictions([], GOLDEN, {"ml-ingress"})
    assert (ingress.result, lb.result) == (Result.FAILED, Result.SKIPPED)
    garbage = [ProbeResult("ml-ingress:0", "here", True, 0.1, "<html>")]
    assert "no prediction in <html>" in check_predictions(garbage, GOLDEN, {"ml-ingress"})[0].details


def test_a_missing_metric_fails() -> None:
    whole = ProbeResult("ml-lb:metrics", "here", True, 0.1, " ".join(FAMILIES))
    part = ProbeResult("ml-lb:metrics", "here", True, 0.1, FAMILIES[0])
    assert check_metrics([whole]).result is Result.OK
    assert "http_request_duration_seconds" in check_metrics([part]).details
    assert check_metrics([]).result is Result.SKIPPED


def test_events_of_pods_that_do_not_start_are_shown() -> None:
    waiting = check_service_starts(parse_output("= ready 1\n= event ml-service-x Failed: no such image\n"), 2)
    assert waiting.result is Result.FAILED
    assert "no such image" in waiting.details
    assert check_service_starts(parse_output("= ready 2\n"), 2).is_ok
    assert "forbidden" in check_service_starts(parse_output("= refused forbidden\n"), 2).details


def answering(text):
    return SimpleNamespace(run=lambda _: parse_output(text), attempts=lambda _: range(2))


def check_volume(text):
    return volume_test(answering(text))


def check_logs(nodes, found, problem=""):
    def in_store():
        if problem:
            raise InfraError(problem)
        return found

    cluster = SimpleNamespace(logging=SimpleNamespace(enabled=found is not None))
    pods = SimpleNamespace(result=lambda: nodes)
    with patch("mlops_infra.addons.logging.checks.nodes_in_store", lambda _: in_store()):
        return logs_test(SimpleNamespace(cluster=cluster, pods=pods, attempts=lambda _: range(2)))


def test_the_check_of_top_needs_the_usage_of_all_nodes():
    assert top_test(answering("= node m1 100m 5%\n= node w1 80m 4%\n")).details == "2 nodes"
    assert top_test(answering("= node m1 100m 5%\n= node w1 <unknown>\n")).result is Result.FAILED
    assert "not available" in top_test(answering("= error metrics not available yet\n")).details
    assert "metrics.enabled" in top_test(answering("")).details


def test_the_volume_check_passes_fails_and_is_skipped() -> None:
    told = "= class {}\n= volume-writer Succeeded w1\n= volume-reader Succeeded {}\n= read kept\n"
    assert "moved from w1 to w2" in check_volume(told.format("nfs", "w2")).details
    assert "again on w1" in check_volume(told.format("local-path", "w1")).details
    assert check_volume("= class none\n").result is Result.SKIPPED
    stuck = check_volume("= class nfs\n= volume-writer Pending \n= event smoke-volume no provisioner\n")
    assert stuck.result is Result.FAILED
    assert "the writer's pod: Pending" in stuck.details
    assert "no provisioner" in stuck.details
    lost = check_volume("= class nfs\n= volume-writer Succeeded w1\n= volume-reader Failed w2\n")
    assert "the reader's pod: Failed" in lost.details


def test_the_logs_check_names_nodes_without_lines() -> None:
    assert check_logs({"w1"}, {"w1", "w2"}).result is Result.OK
    assert "w2" in check_logs({"w1", "w2"}, {"w1"}).details
    assert "refused" in check_logs({"w1"}, set(), "refused").details
    skipped = check_logs({"w1"}, None)
    assert skipped.result is Result.SKIPPED
    assert "logging.store" in skipped.details


def test_checks_of_disabled_components_name_the_setting() -> None:
    checks = [check_scraped({}, is_served=True), check_targets({}), check_alerts({})]
    assert {c.result for c in checks} == {Result.SKIPPED}
    assert all("enabled" in c.details for c in checks)
    lost = check_targets({"lost": ["timed out"]})
    assert "timed out" in lost.details


def targets(*healths: str) -> dict[str, Any]:
    active = [{"labels": {"job": "etcd", "instance": f"m{n}:2381"}, "health": h} for n, h in enumerate(healths)]
    return {"status": "success", "data": {"activeTargets": active}}


def test_monitoring_checks_pass() -> None:
    told = parse_output(
        said("scraped", query(({}, "12")))
        + said("targets", targets("unknown", *["up"] * 31))
        + said("alerts", [{"labels": {"alertname": "Watchdog"}}])
    )
    checks = [check_scraped(told, is_served=True), check_targets(told), check_alerts(told)]
    assert {c.result for c in checks} == {Result.OK}, checks
    assert "31 targets" in checks[1].details


@pytest.mark.parametrize(
    ("text", "check", "word"),
    [
        (said("targets", targets("up", "down")), check_targets, "etcd m1:2381"),
        (said("targets", "connection refused", 1), check_targets, "refused"),
        (said("targets", targets()), check_targets, ""),
        (said("alerts", []), check_alerts, ""),
        (said("alerts", "not json"), check_alerts, "not json"),
        (said("scraped", query()), lambda told: check_scraped(told, is_served=True), ""),
    ],
)  # fmt: skip
def test_monitoring_checks_fail(text: str, check: Callable[[Any], Any], word: str) -> None:
    found = check(parse_output(text))
    assert found.result is Result.FAILED
    assert word in found.details
    assert found.remedy


# --- asking, over a real socket -------------------------------------------------------------------------------------


@pytest.fixture(scope="module")
def port() -> Iterator[int]:
    server = subprocess.Popen(
        [sys.executable, "-B", "-u", HOME / "app/service.py"], env={**os.environ, "PORT": "0", "GRACE": "0"},
        stdout=subprocess.PIPE, text=True,
    )  # fmt: skip
    assert server.stdout is not None
    yield int(server.stdout.readline().split('"port": ')[1].split("}")[0])
    server.terminate()
    server.wait(10)
    server.stdout.close()


def test_the_ml_service_passes_its_checks(port: int) -> None:
    probes = [
        repeat(f"ml-lb:{n}", prediction_at("127.0.0.1", port, "x", case.features), 5)
        for n, case in enumerate(GOLDEN.cases)
    ]
    assert check_predictions(probes, GOLDEN, {"ml-lb"})[1].result is Result.OK
    assert check_metrics([repeat("ml-lb:metrics", families_at("127.0.0.1", port, "x", FAMILIES), 5)]).is_ok


def test_an_http_error_is_reported_with_its_code(port: int) -> None:
    probe = repeat("ml-lb:0", prediction_at("127.0.0.1", port, "x", {"hour": 1}), 0)
    assert not probe.ok
    assert "400" in probe.text


def test_a_host_runs_the_same_probes_in_bash(port: int) -> None:
    from mlops_infra.app.smoke.basic_checks import parse_probes

    run = type("G", (), {"token": "t", "patience": 3})()
    asked: list[str] = []

    def run_script(name: str, script: str, deadline: float) -> str:
        asked.append(name)
        return subprocess.run(
            ["bash", "-s"], input=script, capture_output=True, text=True, check=True, timeout=30
        ).stdout

    run.run_script = run_script
    place = full_module.Endpoint("ml-ingress", "127.0.0.1", port, "ml.invalid")
    probes = full_module._send_requests(run, [place], GOLDEN, "lb-1")
    assert asked == ["lb-1"]
    assert check_predictions(probes, GOLDEN, {"ml-ingress"})[0].result is Result.OK, probes
    assert check_metrics(probes).is_ok
    assert parse_probes("", "x") == ()


# --- the whole --------------------------------------------------------------------------------------------------------

CLUSTER = """
name: demo
ssh: {user: ops}
hosts:
  masters: [{name: m1, address: 10.0.0.1}]
  workers: [{name: w1, address: 10.0.0.4}, {name: w2, address: 10.0.0.5}]
"""
READY = "= class nginx\n= pool p\n= created\n= pod smoke-1 w1 10.244.1.2 True\n= pod smoke-2 w2 10.244.2.2 True\n"
READY += "= service 10.96.7.7 31000\n= lb 10.0.0.100\n"


def test_the_full_test_uses_the_namespace_of_the_basic_one(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, port: int
) -> None:
    monkeypatch.setattr(smoke_module, "can_reach", lambda *_: True)
    monkeypatch.setattr(smoke_module, "repeat", lambda id, question, patience: ProbeResult(id, "here", True, 0.1))
    # These hosts never show the log line that the test of the logs waits a minute for.
    monkeypatch.setattr("mlops_infra.app.smoke.addons.attempts", lambda *_: iter([0.0]))
    places = [full_module.Endpoint("ml-lb", "127.0.0.1", port, "x")]
    monkeypatch.setattr(full_module, "_endpoints", lambda *_: places)
    scripts: list[str] = []

    def answer(command: str, stdin: bytes) -> Reply:
        script = stdin.decode()
        scripts.append(script)
        if "deployment ml-service" in script:
            return Reply(0, b"= ready 2\n= lb 10.0.0.101\n", "")
        if "volume-writer" in script:
            return Reply(0, b"= class none\n", "")
        if "top nodes" in script:
            return Reply(0, b"", "")
        if "get --raw /readyz" in script:
            return Reply(0, READY.encode(), "")
        return Reply(0, b"", "")

    config = tmp_path / "cluster.yaml"
    config.write_text(CLUSTER)
    told: list[str] = []
    done = run_smoke(open_site(config), FakeTransport(default=answer), told.append, full=True)
    found = {c.id: c.result for c in done.checks}
    assert found["ml-start"] is found["ml-lb"] is found["ml-metrics"] is Result.OK
    assert found["volume"] is found["targets"] is found["watchdog"] is Result.SKIPPED
    deploys = [s for s in scripts if "deployment ml-service" in s]
    assert done.namespace in deploys[0]
    assert "delete namespace" in scripts[-1]
    started, probing = "the ML service of the examples, and a volume", "probing from inside and outside the cluster"
    assert told.index(started) < told.index(probing)
