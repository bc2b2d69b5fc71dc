"""`upgrade`: what it reads as unfinished, refuses, and writes into cluster.yaml."""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext
from datetime import UTC, datetime
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from mlops_infra.app.nodes.pods import bare_pods, single_pod_workloads

from mlops_infra.app.doctor.diagnose import Examination
from mlops_infra.app.platform import Platform, Request
from mlops_infra.app.site.context import open_site
from mlops_infra.app.upgrade import apply as upgrade
from mlops_infra.app.upgrade import plan as upgrade_plan
from mlops_infra.app.upgrade.apply import Upgrade
from mlops_infra.app.upgrade.plan import UpgradePlan, UpgradeState
from mlops_infra.core import ApiObject, Facts
from mlops_infra.doctor.check import Finding, Severity
from mlops_infra.doctor.diagnosis import Diagnosed, Diagnosis
from mlops_infra.doctor.probes import OBJECTS
from mlops_infra.engine.observation import Observation
from mlops_infra.errors import ExitCode, InfraError, UsageError
from mlops_infra.kube.node import NODES
from mlops_infra.operations.service import UPGRADE
from mlops_infra.phases.preflight.finding import PreflightFinding
from mlops_infra.ui.console import Style
from mlops_infra.ui.upgrade import _upgraded_text, state_text, upgrade_plan_text

CONFIG = """\
name: c
ssh: {user: ops}
hosts:
  masters: [{name: m1, address: 10.0.0.11}]
  workers: [{name: w1, address: 10.0.0.21}]
versions:
  kubernetes: "1.31.4" # until the holidays
"""
PLAIN = Style(False)


@pytest.fixture
def config(tmp_path: Path) -> Path:
    path = tmp_path / "cluster.yaml"
    path.write_text(CONFIG)
    return path


def api(configured: str, kubelet: str = "1.31.4", **started: str) -> Facts:
    nodes = tuple(
        {
            "metadata": {"name": name, "annotations": {UPGRADE: version} if version else {}},
            "status": {
                "allocatable": {"cpu": "2", "memory": "4Gi"},
                "nodeInfo": {"kubeletVersion": f"v{kubelet}", "containerRuntimeVersion": "containerd://1.7.27"},
            },
        }
        for name, version in started.items()
    )
    text = f"kind: ClusterConfiguration\nkubernetesVersion: v{configured}\n"
    kubeadm = ApiObject("v1", "ConfigMap", "kubeadm-config", "kube-system")
    return Facts({NODES: nodes, kubeadm: {"data": {"ClusterConfiguration": text}}})


@pytest.mark.parametrize(
    ("facts", "unfinished"),
    [
        (api("1.31.4", m1="", w1=""), ""),
        (api("1.31.4", m1="1.32.13", w1=""), "1.32.13"),
        (api("1.32.13", m1="", w1=""), "1.32.13"),
        (api("1.31.4", "1.30.1", m1="", w1=""), "1.31.4"),
        (api("1.30.9", "1.30.9", m1="", w1=""), ""),
    ],
    ids=[
        "none",
        "the first master is being upgraded",
        "between two nodes",
        "cluster.yaml was edited meanwhile",
        "cluster.yaml was edited before",
    ],
)
def test_an_interrupted_upgrade_is_recognised(config: Path, facts: Facts, unfinished: str) -> None:
    state = upgrade_plan._state(open_site(config), facts)
    assert state.unfinished == unfinished
    assert ("`mlops-infra upgrade apply` continues" in state_text(state, PLAIN)) is bool(unfinished)


def pod(name: str, owner: str = "", kind: str = "ReplicaSet") -> dict[str, Any]:
    owners = {"ownerReferences": [{"kind": kind, "uid": owner, "name": f"{owner}-5d8c"}]} if owner else {}
    owners |= {"labels": {"pod-template-hash": "5d8c"}}
    return {"metadata": {"namespace": "default", "name": name, **owners}, "status": {"phase": "Running"}}


def workload(kind: str, name: str, namespace: str, image: str) -> tuple[ApiObject, dict[str, Any]]:
    return ApiObject("apps/v1", kind, name, namespace), {
        "spec": {"template": {"spec": {"containers": [{"image": image}]}}}
    }


def test_only_an_upgrade_brings_a_newer_version_of_what_runs(config: Path) -> None:
    seen = Facts(
        dict(
            [
                workload("Deployment", "metrics-server", "kube-system", "r.io/metrics-server:v0.7.1@sha256:ab"),
                workload("Deployment", "grafana", "monitoring", "docker.io/grafana/grafana:11.3.0"),
                # Not pinned here: cannot be kept.
                workload("Deployment", "controller", "metallb-system", "quay.io/metallb/controller:v0.13.0"),
            ]
        )
    )
    context = open_site(config)
    assert upgrade_plan._parts(context.declared, seen, "1.31.4") == {"metrics_server": ("0.7.1", "0.7.2")}
    # `up` plans for what runs, and says how it changes.
    platform = Platform(context, Request(config), None)  # type: ignore[arg-type]
    (kept,) = platform._keep_versions(Observation({}, seen))
    assert platform.cluster.versions.metrics_server == "0.7.1"
    assert kept.remedy == "mlops-infra upgrade apply metrics-server"
    chosen = Platform(context, Request(config, upgrade=frozenset({"metrics_server"})), None)  # type: ignore[arg-type]
    assert not chosen._keep_versions(Observation({}, seen))


def test_components_are_chosen_by_name() -> None:
    assert upgrade_plan._chosen(["kube-state-metrics"]) == {"kube_state_metrics"}
    assert "metallb" in upgrade_plan._chosen(["addons"]) - upgrade_plan._chosen(["containerd"])
    assert upgrade_plan._chosen([]) >= {"kubernetes", "containerd", "metallb"}
    with pytest.raises(UsageError, match="no component nginx"):
        upgrade_plan._chosen(["nginx"])


def test_pods_that_a_drain_deletes_or_interrupts_are_named() -> None:
    pods = [pod("bare"), pod("a-1", "a"), pod("a-2", "a"), pod("b-1", "b"), pod("agent", "d", "DaemonSet")]
    assert bare_pods(pods) == ("default/bare",)
    assert single_pod_workloads(pods) == ("default/b",)


def test_the_plan_has_the_times_of_earlier_upgrades_and_no_others(
    config: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert "out of service" not in upgrade_plan_text(planned(monkeypatch, config, "1.32"), PLAIN)
    records = [
        (0, "intent", "drain-m1"),
        (70, "done", "return-m1"),
        (100, "intent", "drain-w1"),
        (125, "done", "return-w1"),
    ]
    # The newest run was stopped, and continued an hour later by another one.
    for run, some in (
        ("20260101T000000Z-1", records),
        ("20260202T000000Z-1", records[:1]),
        ("20260202T010000Z-1", records[1:2]),
    ):
        journal = open_site(config).site.runs / run / "journal.jsonl"
        journal.parent.mkdir(parents=True)
        lines = ({"at": at, "what": f"operation_{what}", "operation": one, "rc": 0} for at, what, one in some)
        journal.write_text("\n".join(map(json.dumps, lines)))
    text = upgrade_plan_text(planned(monkeypatch, config, "1.32"), PLAIN)
    assert "each node was out of service for about 1 min 10 s (master), 25 s (worker)" in text


STATE = UpgradeState("1.31.4", "1.31.4", {"m1": "1.31.4"})
FINDING = Finding("1 of 3 members does not respond", "m3: no response", "it is down", "mlops-infra status")


def planned(
    monkeypatch: pytest.MonkeyPatch, config: Path, wanted: str, *objects: Any, nodes: tuple[str, ...] = ("m1", "w1")
) -> UpgradePlan:
    """The plan for a healthy platform with these objects in its API."""
    seen = Observation({}, api("1.31.4", **dict.fromkeys(nodes, "")).merged({OBJECTS: objects}))
    monkeypatch.setattr(upgrade_plan, "examine", lambda *_, **__: Examination(Diagnosis(()), seen))
    return upgrade_plan.plan_upgrade(Platform(open_site(config), Request(config), None), wanted)  # type: ignore[arg-type]


def test_each_release_on_the_way_is_asked_for_what_it_refuses(config: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    config.write_text(CONFIG + "kubeadm: {feature_gates: {ControlPlaneKubeletLocalMode: true}}\n")
    text = "cluster.yaml: kubeadm 1.36 has no feature gate `ControlPlaneKubeletLocalMode`"
    for wanted, mark in (("1.32", "warning"), ("1.36", "fix first")):
        plan = upgrade_plan_text(planned(monkeypatch, config, wanted), PLAIN)
        assert [line for line in plan.splitlines() if "feature gate" in line] == [f"{mark}: {text}"]


def test_releases_after_an_interrupted_one_are_asked_too(config: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    config.write_text(CONFIG + "kubeadm: {feature_gates: {ControlPlaneKubeletLocalMode: true}}\n")
    seen = Observation({}, api("1.31.4", m1="1.32.13", w1=""))
    monkeypatch.setattr(upgrade_plan, "examine", lambda *_, **__: Examination(Diagnosis(()), seen))
    platform = Platform(open_site(config), Request(config), None)  # type: ignore[arg-type]
    assert not upgrade_plan.plan_upgrade(platform).refusals
    (refusal,) = upgrade_plan.plan_upgrade(platform, "1.36").refusals
    assert "kubeadm 1.36 has no feature gate" in refusal.brief


def test_the_plan_names_the_containerd_that_a_release_brings(config: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    assert not planned(monkeypatch, config, "1.35").parts
    assert "containerd 1.7.27 → 2.3.6" in upgrade_plan_text(planned(monkeypatch, config, "1.36"), PLAIN)


LABELS = {"app": "web"}
BUDGET = {
    "kind": "PodDisruptionBudget",
    "metadata": {"namespace": "default", "name": "web"},
    "spec": {"selector": {"matchLabels": LABELS}},
}


def web(number: int, cpu: str) -> dict[str, Any]:
    one = pod(f"web-{number}", "web")
    one["metadata"]["labels"] |= LABELS
    requests = {"resources": {"requests": {"cpu": cpu}}}
    return one | {"kind": "Pod", "spec": {"nodeName": f"w{number}", "containers": [requests]}}


@pytest.mark.parametrize(
    ("workers", "budgets", "cpu", "text"),
    [
        (12, [BUDGET], "1", "other nodes: one first, then up to 4 at the same time"),
        (12, [], "1", "one after the other: no disruption budget protects default/web"),
        (
            12,
            [BUDGET],
            "1600m",
            "other nodes: one first, then up to 2 at the same time\n             not more: the pods",
        ),
        (5, [], "1", "after their pods have moved to other nodes\n  check"),
    ],
    ids=["a third", "a workload without a budget", "little room", "a third of five is one"],
)
def test_workers_are_upgraded_together_as_budgets_and_room_allow(
    config: Path, monkeypatch: pytest.MonkeyPatch, workers: int, budgets: list[Any], cpu: str, text: str
) -> None:
    names = [f"w{n}" for n in range(1, workers + 1)]
    hosts = ", ".join(f"{{name: {name}, address: 10.0.1.{n}}}" for n, name in enumerate(names))
    config.write_text(CONFIG.replace("{name: w1, address: 10.0.0.21}", hosts))
    pods = [web(n, cpu) for n in range(1, workers + 1)]
    plan = planned(monkeypatch, config, "1.32", *pods, *budgets, nodes=("m1", *names))
    assert text in upgrade_plan_text(plan, PLAIN)


def test_the_plan_tells_what_will_not_stop_it() -> None:
    warning = PreflightFinding("", "warn", "clients use flow.io/v1beta3", "", "use flow.io/v1")
    made = datetime(2026, 12, 20, 14, 3, tzinfo=UTC)
    text = upgrade_plan_text(UpgradePlan(STATE, ("1.32.13",), warnings=(warning,), newest_backup=made), PLAIN)
    assert "warning: clients use flow.io/v1beta3\n  do: use flow.io/v1" in text
    assert "the newest here is from 2026-12-20 14:03 UTC" in text


def test_nothing_is_upgraded_while_something_has_to_be_fixed() -> None:
    obstacle = Diagnosed("etcd.quorum", Severity.ERROR, "", FINDING)
    plan = UpgradePlan(STATE, ("1.32.13",), {}, (obstacle,), ("default/bare",))
    change: Any = Upgrade("", (), None)  # type: ignore[arg-type]
    with pytest.raises(InfraError) as raised:
        change.refuse(plan)
    assert "etcd.quorum" in raised.value.details
    assert "default/bare" in raised.value.details
    text = upgrade_plan_text(plan, PLAIN)
    assert "fix first: 1 of 3 members does not respond  etcd.quorum\n  m3: no response" in text
    change.refuse(UpgradePlan(STATE, ("1.32.13",)))


@pytest.mark.parametrize(
    ("ends", "smokes", "code", "version", "words"),
    [
        (ExitCode.DONE, [ExitCode.DONE] * 2, 0, "1.33.13", "upgraded to 1.33.13"),
        (ExitCode.FAILED, [], 1, "1.31.4", "stopped on the way to 1.32.13"),
        (ExitCode.DONE, [ExitCode.CHANGES], 1, "1.32.13", "stopped before 1.33.13: the smoke test"),
        (ExitCode.DONE, [ExitCode.DONE, ExitCode.CHANGES], 2, "1.33.13", "upgraded to 1.33.13"),
    ],
)
def test_each_release_is_tested_and_written_into_cluster_yaml(
    config: Path,
    monkeypatch: pytest.MonkeyPatch,
    ends: ExitCode,
    smokes: list[int],
    code: int,
    version: str,
    words: str,
) -> None:
    platform: Any = SimpleNamespace(context=open_site(config), transport=None, request=Request(config))

    @contextmanager
    def opened(*_: object) -> Iterator[Any]:
        yield platform

    def change(_: object, __: object, kind: object) -> Any:
        run = SimpleNamespace(exit_code=ends if isinstance(kind, upgrade.Release) else ExitCode.DONE, directory="")
        return run if isinstance(kind, upgrade.Release) else SimpleNamespace(run=run, exit_code=ExitCode.DONE)

    monkeypatch.setattr(upgrade, "open_platform", opened)
    monkeypatch.setattr(upgrade, "change", change)
    monkeypatch.setattr(upgrade, "take_backup", lambda *_: "bundle")
    monkeypatch.setattr(upgrade, "smoke_after", lambda *_: SimpleNamespace(exit_code=smokes.pop(0)))
    person: Any = SimpleNamespace(show=lambda _: None, note=lambda _: None, progress=nullcontext, ask_secret=None)
    plan = UpgradePlan(STATE, ("1.32.13", "1.33.13"))
    done = Upgrade("", (), None).apply(platform, person, plan)  # type: ignore[arg-type]
    assert (done.exit_code, smokes) == (code, [])
    assert words in _upgraded_text(done, PLAIN)
    assert f'kubernetes: "{version}" # until the holidays' in config.read_text()


def test_a_refusal_is_shown_once_for_all_its_hosts_and_with_its_cause() -> None:
    found = tuple(PreflightFinding(host, "refuse", "no kubelet 1.32.1", "it has 1.32.3") for host in ("m1", "w1"))
    plan = UpgradePlan(UpgradeState("1.31.4", "1.31.4", {"m1": "1.31.4"}), ("1.32.1",), refusals=found)
    assert "fix first: m1 w1: no kubelet 1.32.1\n  why: it has 1.32.3" in upgrade_plan_text(plan, PLAIN)
