"""The one set of defaults, and what a running platform keeps instead."""

import json
from pathlib import Path

import pytest

from mlops_infra.app.init.answers import Answers, NewHost
from mlops_infra.app.init.new_config import compose
from mlops_infra.app.site.effective_config import effective
from mlops_infra.model.defaults import ARRIVING, KEPT
from mlops_infra.model.load import load_text
from mlops_infra.model.loading.problem import ConfigProblems
from mlops_infra.model.omitted import earlier_defaults, value_of

BASE = {"name": "a", "ssh": {"user": "u"}, "hosts": {"masters": [{"name": "m", "address": "10.0.0.1"}]}}
ML = {
    "ingress": {"domain": "ml.example.org"},
    "ml": {"tracking": True, "registry": True, "queue": True},
    "workbench": {"enabled": True},
}
EARLIER = earlier_defaults({})


def load(running=None, **sections):
    return load_text(json.dumps(BASE | sections), Path("cluster.yaml"), running=running)


def test_a_file_without_keys_gets_what_init_of_release_0_5_wrote():
    cluster = load(**ML).cluster
    written = {
        "versions.kubernetes": "1.36.7",
        "versions.containerd": "2.3.6",
        "versions.flannel": "0.28.11",
        "versions.metallb": "0.16.2",
        "versions.traefik": "3.7.23",
        "versions.cloudnative_pg": "1.31.0",
        "versions.distribution": "3.1.5",
        "versions.prometheus": "3.13.5",
        "network.backend": "vxlan-direct",
        "ingress.controller": "traefik",
        "ml.quotas_count_artifacts": True,
        "ml.fair_between_people": True,
        "ml.idle_gpus": "2h",
        "kubelet.protect_platform": True,
        "kubelet.config.systemReserved": {"cpu": "100m", "memory": "256Mi"},
        "kubelet.config.kubeReserved": {"cpu": "100m", "memory": "512Mi"},
        "kubelet.config.singleProcessOOMKill": True,
        "containerd.max_open_files": 1048576,
        "monitoring.replicas": 2,
        "monitoring.grafana.volume": "1Gi",
        "backup.schedule.enabled": True,
        "backup.volumes.enabled": True,
        "logging.store": "victorialogs",
        "security.encrypt_secrets": True,
    }
    assert {key: value_of(cluster, key) for key in written} == written
    assert cluster.kubelet.config["evictionHard"]["memory.available"] == "500Mi"
    assert load().cluster.has_monitoring_login


def test_init_writes_at_most_twenty_lines_for_one_server():
    server = [NewHost("gpu-1", "10.0.0.11")]
    nas = {"name": "nas", "folder": {"path": "/mnt/nas"}}
    text = compose(Answers("ml", "ubuntu", server, ml="ml.example.org", gpus=["gpu-1"], backup_to=nas))
    assert len([line for line in text.splitlines() if line.strip() and not line.lstrip().startswith("#")]) <= 20
    assert load_text(text, Path("cluster.yaml")).cluster.backup.saves_volumes


def test_an_old_kubernetes_gets_only_what_it_can_run():
    cluster = load(**ML, versions={"kubernetes": "1.31.4"}).cluster
    versions = cluster.versions
    assert "singleProcessOOMKill" not in cluster.kubelet.config
    assert (versions.containerd, versions.flannel, versions.metallb) == ("1.7.27", "0.26.7", "0.14.8")
    assert (versions.metrics_server, versions.cloudnative_pg, versions.distribution) == ("0.7.2", "1.30.2", "3.1.5")


def test_a_default_of_the_kubelet_is_replaced_as_a_whole_or_removed():
    config = load(
        kubelet={"config": {"systemReserved": {"memory": "1Gi"}, "kubeReserved": None}}
    ).cluster.kubelet.config
    assert config.keys() == {"systemReserved", "evictionHard"}
    assert config["systemReserved"] == {"memory": "1Gi"}


@pytest.mark.parametrize(
    ("changes", "most"),
    [
        ({}, 0),
        ({"teams": []}, None),
        ({"ml": ML["ml"] | {"shared_images": ["*"]}}, None),
        ({"kubelet": {"config": {"nodeStatusMaxImages": 50}}}, 50),
    ],
)
def test_nodes_list_no_images_where_some_belong_to_one_team(changes, most):
    cluster = load(EARLIER, **ML | {"teams": [{"name": "vision"}]} | changes).cluster
    assert cluster.kubelet.config.get("nodeStatusMaxImages") == most


def test_the_defaults_of_the_queue_cause_no_warning_without_it():
    assert not [one for one in load().warnings if "queue" in one.message]
    assert [one for one in load(ml={"idle_gpus": "2h"}).warnings if "queue" in one.message]


@pytest.mark.parametrize(
    ("sections", "key", "value"),
    [
        ({"kubelet": {"extra_args": {"pod-infra-container-image": "a"}}}, "versions.kubernetes", "1.31.4"),
        ({"monitoring": {"grafana": {"node_port": 30428}}}, "logging.store", "none"),
        ({"backup": {"schedule": {"calendar": "0 2 * * *"}}}, "backup.schedule.enabled", False),
    ],
)
def test_a_default_that_would_make_a_valid_file_invalid_gives_way(sections, key, value):
    loaded = load(**sections)
    assert value_of(loaded.cluster, key) == value
    (warning,) = (one for one in loaded.warnings if "its default does not fit" in one.message)
    assert f"`{key}` is {json.dumps(value)}" in warning.message
    assert loaded.cluster.encrypts_secrets, "the other defaults stay"


def test_an_image_for_nginx_selects_it_unless_the_platform_runs_traefik():
    ingress = {"image": "registry.example/nginx:1"}
    assert load(ingress=ingress).cluster.ingress.controller == "nginx"
    assert load({"ingress.controller": "traefik"}, ingress=ingress).cluster.ingress.controller == "traefik"


def test_only_the_files_own_errors_are_reported():
    old_flag = {"extra_args": {"pod-infra-container-image": "a"}}
    with pytest.raises(ConfigProblems) as refused:
        load(kubelet=old_flag, workbench={"enabled": True})
    assert [one.path for one in refused.value.problems] == ["workbench.enabled"]
    with pytest.raises(ConfigProblems) as refused:
        load(kubelet=old_flag, versions={"kubernetes": "1.36.7"})
    assert "has no flag" in refused.value.details


def test_omitted_keys_stay_as_they_run_and_named_ones_change():
    cluster = load(EARLIER, **ML, network={"backend": "vxlan-direct"}).cluster
    kept = {key for key, value in EARLIER.items() if value_of(cluster, key) == value}
    assert EARLIER.keys() - kept == {"network.backend", *(one.key for one in ARRIVING)}


def test_a_kept_value_is_no_order_to_delete_the_logs():
    assert "store" not in load(EARLIER).cluster.logging.model_fields_set
    assert "store" in load(EARLIER, logging={"store": "none"}).cluster.logging.model_fields_set


def test_kept_versions_follow_the_kubernetes_of_the_file_unless_they_were_pinned():
    versions = load(EARLIER | {"versions.metallb": "0.15.3"}, versions={"kubernetes": "1.37.3"}).cluster.versions
    assert (versions.containerd, versions.flannel) == ("2.3.6", "0.28.11")
    assert (versions.metallb, versions.prometheus, versions.cloudnative_pg) == ("0.15.3", "2.53.3", "1.30.2")


def test_what_config_show_prints_is_the_same_platform_on_new_hosts():
    running = load(EARLIER, **ML, monitoring={"grafana": {"volume": None}}).cluster
    again = load(**effective(running)).cluster
    for key in (one.key for one in (*KEPT, *ARRIVING)):
        assert value_of(again, key) == value_of(running, key), key


def test_the_earlier_values_are_the_defaults_of_release_0_5(root):
    lines = (line.split(" ", 2) for line in (root / "tests/stored/2ac697d4/defaults.txt").read_text().splitlines())
    released = {words[1]: words[2] for words in lines if words[0] == "default"}
    arriving = {one.key for one in ARRIVING}
    compared = {key: json.dumps(value) for key, value in EARLIER.items() if key in released.keys() - arriving}
    assert compared == {key: released[key] for key in compared}
    assert {key for key in released if key.startswith("versions.")} <= compared.keys()
