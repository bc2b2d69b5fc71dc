"""`upgrade`: what it reads as unfinished, refuses, and writes into cluster.yaml."""

import json
from datetime import UTC, datetime
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from world import CONFIG as SITE
from world import Killed, Person, budget, pod, without

from mlops_infra.app.running import as_running
from mlops_infra.app.site.context import open_site
from mlops_infra.app.upgrade import apply as upgrade
from mlops_infra.app.upgrade import plan as upgrade_plan
from mlops_infra.app.upgrade.apply import Upgrade
from mlops_infra.app.upgrade.plan import UpgradePlan
from mlops_infra.app.upgrade.state import UpgradeState, state_of
from mlops_infra.core import ApiObject, Facts, Package, PackageFact
from mlops_infra.doctor.check import Finding, Severity
from mlops_infra.doctor.diagnosis import Diagnosed
from mlops_infra.engine.observation import Observation
from mlops_infra.errors import ExitCode, InfraError, UsageError
from mlops_infra.kube.node import UPGRADE
from mlops_infra.kube.probes import NODES
from mlops_infra.phases.preflight.finding import PreflightFinding
from mlops_infra.terminal.console import Style
from mlops_infra.ui.upgrade import _upgraded_text, state_text, upgrade_plan_text
from reference_platform import runs_as_reference

CONFIG = without(SITE, "lb-1", "m2", "m3", "w2").replace("  lb:\n", "").replace('4"', '4" # until the holidays')
PLAIN = Style(False)


@pytest.fixture
def config(tmp_path: Path) -> Path:
    path = tmp_path / "cluster.yaml"
    path.write_text(CONFIG)
    runs_as_reference(path)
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
    state = state_of(open_site(config), facts)
    assert state.unfinished == unfinished
    assert ("`mlops-infra upgrade apply` continues" in state_text(state, PLAIN)) is bool(unfinished)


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
    assert upgrade_plan._parts(context.declared, Observation({}, seen), "1.31.4") == {
        "metrics_server": ("0.7.1", "0.7.2")
    }
    # `up` plans for what runs, and says how it changes.
    running, (kept,), _ = as_running(context, Observation({}, seen))
    assert running.cluster.versions.metrics_server == "0.7.1"
    assert kept.remedy == "mlops-infra upgrade apply metrics-server"
    # The file names no Grafana, so the newer one stays.
    upgrading = as_running(context, Observation({}, seen), {"metrics_server"})
    assert upgrading == (context.with_version("grafana", "11.3.0"), (), ())


def test_components_are_chosen_by_name() -> None:
    assert upgrade_plan._chosen(["kube-state-metrics"]) == {"kube_state_metrics"}
    assert "metallb" in upgrade_plan._chosen(["addons"]) - upgrade_plan._chosen(["containerd"])
    assert upgrade_plan._chosen([]) >= {"kubernetes", "containerd", "metallb"}
    with pytest.raises(UsageError, match="no component nginx"):
        upgrade_plan._chosen(["nginx"])


def test_pods_that_a_drain_deletes_or_interrupts_are_named(site):
    site.pods = [
        pod("bare", "w1", ""),
        pod("a-1", "w1"),
        pod("a-2", "w2"),
        pod("b-1", "w1"),
        pod("c-1", "w1", "DaemonSet"),
    ]
    plan = planned(site)
    assert (plan.bare_pods, plan.single_pod_workloads) == (("shop/bare",), ("shop/b",))


def test_the_plan_has_the_times_of_earlier_upgrades_and_no_others(make_world):
    world = make_world(CONFIG)
    config = world.config
    assert "out of service" not in upgrade_plan_text(planned(world, "1.32"), PLAIN)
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
    text = upgrade_plan_text(planned(world, "1.32"), PLAIN)
    assert "each node was out of service for about 1 min 10 s (master), 25 s (worker)" in text


STATE = UpgradeState("1.31.4", "1.31.4", {"m1": "1.31.4"})
FINDING = Finding("1 of 3 members does not respond", "m3: no response", "it is down", "mlops-infra status")


def planned(world, wanted=""):
    return world.plan(world.command("upgrade", to=wanted))


GATE = "kubeadm: {feature_gates: {ControlPlaneKubeletLocalMode: true}}\n"


def test_each_release_on_the_way_is_asked_for_what_it_refuses(make_world):
    world = make_world(CONFIG + GATE)
    text = "cluster.yaml: kubeadm 1.36 has no feature gate `ControlPlaneKubeletLocalMode`"
    for wanted, mark in (("1.32", "warning"), ("1.36", "fix first")):
        plan = upgrade_plan_text(planned(world, wanted), PLAIN)
        assert [line for line in plan.splitlines() if "feature gate" in line] == [f"{mark}: {text}"]


def interrupt(world, last):
    world.kill_after(last)
    with pytest.raises(Killed):
        world.do("upgrade")
    world.is_killed = False
    world.log.clear()
    return world


def test_releases_after_an_interrupted_one_are_asked_too_and_get_a_backup(make_world):
    world = interrupt(make_world(CONFIG + GATE), "drain m1")
    assert not planned(world).refusals
    (refusal,) = planned(world, "1.36").refusals
    assert "kubeadm 1.36 has no feature gate" in refusal.brief
    assert world.do("upgrade", to="1.33").exit_code is ExitCode.DONE
    assert world.backups == [["1.31.4"], ["1.32.13"]]


def test_the_leader_is_the_last_master_and_an_interrupted_one_the_first(site):
    site.leader = "m1"
    interrupt(site, "drain m3").leader = "m3"
    assert site.do("upgrade").exit_code is ExitCode.DONE
    assert [line.split()[-1] for line in site.did("kubeadm upgrade")] == ["m3", "m1", "w1", "w2"]
    assert all(held == {"m1", "m2", "m3"} for held in site.locks.values() if held)


def test_a_file_from_before_an_upgrade_is_not_taken_for_an_interrupted_one(site):
    site.do("upgrade")
    site.hosts["m2"].files["/var/lib/mlops-infra/cluster.yaml"] = site.config.read_bytes()
    site.config.write_text(SITE)
    site.log.clear()
    for command in (("upgrade",), ("remove", "w2")):
        with pytest.raises(InfraError, match="is out of date"):
            site.do(*command)
    with pytest.raises(InfraError) as refused:
        site.config.write_text(SITE + "lb: {stats: {user: other}}\n")
        site.do("up")
    assert ("config pull" in refused.value.details, site.log) == (True, [])


def test_adopted_nodes_are_not_upgraded_because_one_kubelet_is_behind(make_world):
    world = make_world()
    world.config.write_text(SITE.replace(".11}", ".11, adopted: true}").replace(".21}", ".21, adopted: true}"))
    world.nodes["w1"]["status"]["nodeInfo"]["kubeletVersion"] = "v1.31.3"
    assert not planned(world).state.unfinished
    for marks in ({}, {UPGRADE: "1.31.4"}):
        world.nodes["w1"]["metadata"]["annotations"] = marks
        with pytest.raises(InfraError) as refused:
            world.do("upgrade")
        assert ("adopted: true" in refused.value.details, world.log) == (True, [])


def test_the_plan_shows_what_the_up_after_it_changes(site):
    site.deleted_by_up, person = ["Namespace old"], Person()
    assert site.do("upgrade", person=person).exit_code is ExitCode.DONE
    assert "Afterwards `up` changes:\naddons" in upgrade_plan_text(person.shown[0], PLAIN)


def test_the_plan_names_the_containerd_that_a_release_brings(make_world):
    world = make_world(CONFIG)
    for node in world.nodes.values():
        node["status"]["nodeInfo"]["containerRuntimeVersion"] = "containerd://1.7.27"
    assert not planned(world, "1.35").parts
    assert "containerd 1.7.27 → 2.3.6" in upgrade_plan_text(planned(world, "1.36"), PLAIN)


@pytest.mark.parametrize(
    ("workers", "budgets", "cpu", "text"),
    [
        (12, [budget("web", 1)], "4", "other nodes: one first, then up to 4 at the same time"),
        (12, [], "4", "one after the other: no disruption budget protects shop/web"),
        (12, [budget("web", 1)], "6400m", "then up to 2 at the same time\n             not more: the pods"),
        (5, [], "4", "after their pods have moved to other nodes\n  check"),
    ],
    ids=["a third", "a workload without a budget", "little room", "a third of five is one"],
)
def test_workers_are_upgraded_together_as_budgets_and_room_allow(make_world, workers, budgets, cpu, text):
    hosts = "".join(f"    - {{name: w{n}, address: 192.0.2.{100 + n}}}\n" for n in range(2, workers + 1))
    world = make_world(CONFIG.replace("versions:", f"{hosts}versions:"))
    containers = [{"resources": {"requests": {"cpu": cpu}}}]
    world.pods = [pod(f"web-{n}", f"w{n}", containers=containers) for n in range(1, workers + 1)]
    world.budgets = budgets
    assert text in upgrade_plan_text(planned(world, "1.32"), PLAIN)


def test_the_plan_tells_what_will_not_stop_it() -> None:
    warning = PreflightFinding("", "warn", "clients use flow.io/v1beta3", "", "use flow.io/v1")
    made = datetime(2026, 12, 20, 14, 3, tzinfo=UTC)
    text = upgrade_plan_text(UpgradePlan(STATE, ("1.32.13",), warnings=(warning,), newest_backup=made), PLAIN)
    assert "warning: clients use flow.io/v1beta3\n  do: use flow.io/v1" in text
    assert "the newest here is from 2026-12-20 14:03 UTC" in text


def test_nothing_is_upgraded_while_something_has_to_be_fixed() -> None:
    obstacle = Diagnosed("etcd.quorum", Severity.ERROR, "", FINDING)
    plan = UpgradePlan(STATE, ("1.32.13",), {}, (obstacle,))
    change: Any = Upgrade("", (), None)  # type: ignore[arg-type]
    with pytest.raises(InfraError) as raised:
        change.refuse(plan)
    assert "etcd.quorum" in raised.value.details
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
    make_world, monkeypatch, ends, smokes, code, version, words
):
    world = make_world(CONFIG)
    world.fails = {"drain w1": "no"} if ends else {}
    monkeypatch.setattr(upgrade, "smoke_after", lambda *_: SimpleNamespace(exit_code=smokes.pop(0)))
    done = world.do("upgrade", to="1.33")
    assert (done.exit_code, smokes) == (code, [])
    assert words in _upgraded_text(done, PLAIN)
    assert f'kubernetes: "{version}" # until the holidays' in world.config.read_text()


def test_a_refusal_is_shown_once_for_all_its_hosts_and_with_its_cause() -> None:
    found = tuple(PreflightFinding(host, "refuse", "no kubelet 1.32.1", "it has 1.32.3") for host in ("m1", "w1"))
    plan = UpgradePlan(UpgradeState("1.31.4", "1.31.4", {"m1": "1.31.4"}), ("1.32.1",), refusals=found)
    assert "fix first: m1 w1: no kubelet 1.32.1\n  why: it has 1.32.3" in upgrade_plan_text(plan, PLAIN)


def test_a_worker_that_is_behind_is_upgraded_alone(site):
    site.nodes["w2"]["status"]["nodeInfo"]["kubeletVersion"] = "v1.31.3"
    site.hosts["w2"].answers[Package("kubelet")] = PackageFact("1.31.3-1", held=True)
    assert site.do("upgrade").exit_code is ExitCode.DONE
    assert site.did("kubeadm upgrade") == ["w2: kubeadm upgrade: configuration of w2"]
