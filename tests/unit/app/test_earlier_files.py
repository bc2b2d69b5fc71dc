"""A cluster.yaml that an earlier release accepted: commands go on, and a running platform keeps what it has."""

import pytest
from world import CONFIG, World

from mlops_infra.app.platform import Request, open_platform
from mlops_infra.app.running import as_running
from mlops_infra.app.site.context import open_site
from mlops_infra.app.up import Converge
from mlops_infra.app.user_files.before_apply import refused_file_findings, without_broken_addons
from mlops_infra.core import ApiObject, Facts, Phase, Step
from mlops_infra.engine.observation import Observation
from mlops_infra.kube.probes import NODES
from mlops_infra.model.loading.problem import ConfigProblems
from mlops_infra.model.sections.hosts import CONTROL_PLANE_TAINT
from mlops_infra.phases import record_probes
from mlops_infra.phases.host.kubelet_flags import FLAGS_FILE
from mlops_infra.phases.kubeadm.drift import CLUSTER_CONFIGURATION
from mlops_infra.phases.record import CONFIG_COPY
from mlops_infra.resources import File

HARMFUL = "host: {sysctls: {vm.swappiness: 300}}\n"
SINGLE = "name: x\nssh: {user: u}\nhosts:\n  masters: [{name: m, address: 10.0.0.2}]\n"


@pytest.mark.parametrize("more", [HARMFUL, "monitoring: {rules: [missing.yaml]}\n"])
def test_it_stops_up_and_neither_a_look_nor_a_restore(tmp_path, monkeypatch, more):
    world = World(tmp_path, monkeypatch)
    world.config.write_text(CONFIG + more)
    with pytest.raises(ConfigProblems):
        world.run(Converge())
    assert not world.log
    with open_platform(Request(world.config)) as platform:
        assert platform.status(platform.observe()).nodes
    assert world.run(Converge(), restores=True, overwrite=True).exit_code == 0


def test_a_value_that_the_platform_has_is_a_warning(tmp_path, monkeypatch):
    world = World(tmp_path, monkeypatch)
    for master in world.cluster.hosts.masters:
        world.hosts[master.name].files[CONFIG_COPY] = (CONFIG + HARMFUL).encode()
    world.config.write_text(CONFIG + HARMFUL)
    assert any("0 to 200" in note for note in world.plan(Converge()).plan.notes)
    world.config.write_text(CONFIG + HARMFUL + "containerd: {max_open_files: 1}\n")
    with pytest.raises(ConfigProblems) as refused:
        world.plan(Converge())
    assert [one.path for one in refused.value.problems] == ["containerd.max_open_files"]


def context_of(directory, text):
    (directory / "cluster.yaml").write_text(text)
    return open_site(directory / "cluster.yaml")


def test_a_dashboard_that_grafana_has_already_is_a_warning(tmp_path):
    (tmp_path / "d.json").write_text(text := '{"title": "New", "elements": {}}')
    context = context_of(tmp_path, SINGLE + "monitoring: {dashboards: [d.json]}")
    with pytest.raises(ConfigProblems):
        refused_file_findings(context, Request(tmp_path), Facts())
    api = Facts({ApiObject("v1", "ConfigMap", "grafana-dashboards", "monitoring"): {"data": {"own-d.json": text}}})
    assert [one.severity for one in refused_file_findings(context, Request(tmp_path), api)] == ["warn"]


def test_a_restore_leaves_monitoring_alone_rather_than_remove_the_rules_of_a_broken_file(tmp_path):
    phases = tuple(Phase(name, "", (Step(name, "m", (File("/a", ""),)),)) for name in ("lb", "monitoring"))
    assert without_broken_addons(phases, context_of(tmp_path, SINGLE)) == phases
    broken = context_of(tmp_path, SINGLE + "monitoring: {rules: [missing.yaml]}")
    assert [len(one.steps[0].resources) for one in without_broken_addons(phases, broken)] == [1, 0]


def running(context, node, host=None, configuration=""):
    api = {NODES: (node,), CLUSTER_CONFIGURATION: {"data": {"ClusterConfiguration": configuration}}}
    return as_running(context, Observation({"m": Facts(host or {})}, Facts(api)))[0].cluster


@pytest.mark.parametrize("has", ["7", "007", "other"])
def test_a_number_with_zeros_stays_as_the_platform_has_it(tmp_path, has):
    text = SINGLE.replace("2}", "2, labels: {rack: 007}, taints: [{key: a, value: 007}]}")
    context = context_of(tmp_path, text + "kubeadm: {scheduler_args: {v: 007}}\nkubelet: {extra_args: {v: 007}}")
    taints = [{"key": "a", "value": has, "effect": "NoSchedule"}]
    node = {"metadata": {"name": "m", "labels": {"rack": has}}, "spec": {"taints": taints}}
    configuration = f'scheduler:\n  extraArgs:\n  - name: v\n    value: "{has}"\n'
    cluster = running(context, node, {FLAGS_FILE: f'KUBELET_KUBEADM_ARGS="--v={has}"'}, configuration)
    (master,) = cluster.nodes
    found = (
        master.labels["rack"],
        master.taints[0].value,
        cluster.kubeadm.scheduler_args["v"],
        cluster.kubelet.extra_args["v"],
    )
    assert set(found) == {"7" if has == "7" else "007"}


def test_containerd_1_stays_on_a_platform_that_has_it_with_kubernetes_1_36(tmp_path):
    context = context_of(tmp_path, SINGLE + "versions: {kubernetes: 1.36.1}")
    node = {"metadata": {"name": "m"}, "status": {"nodeInfo": {"containerRuntimeVersion": "containerd://1.7.27"}}}
    assert context.cluster.versions.containerd.startswith("2.")
    assert running(context, node).versions.containerd == "1.7.27"


@pytest.mark.parametrize(("workers", "runs_pods"), [("", False), ("  workers: [{name: w, address: 10.0.0.3}]\n", True)])
def test_a_single_master_keeps_its_taint_unless_its_last_worker_was_just_removed(tmp_path, workers, runs_pods):
    node = {"metadata": {"name": "m"}, "spec": {"taints": [CONTROL_PLANE_TAINT.as_object()]}}
    assert (
        bool(running(context_of(tmp_path, SINGLE), node, {record_probes.CONFIG: SINGLE + workers}).pod_nodes)
        == runs_pods
    )
