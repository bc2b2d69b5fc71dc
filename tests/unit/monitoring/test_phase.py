"""What the monitoring phase puts into the cluster and onto hosts."""

from __future__ import annotations

import base64
import json
import re
import shutil
import subprocess
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from mlops_infra.addons.metallb.addon import ADDON as METALLB
from mlops_infra.addons.monitoring.addon import ADDON as MONITORING
from mlops_infra.addons.monitoring.alertmanager import alertmanager_config
from mlops_infra.addons.monitoring.grafana import provisioning
from mlops_infra.addons.monitoring.host_exporters import balancer_exporter, master_exporter
from mlops_infra.addons.monitoring.objects import monitoring_objects
from mlops_infra.addons.monitoring.prometheus import prometheus_config
from mlops_infra.core import API, Facts, Secret
from mlops_infra.model.cluster import Cluster
from mlops_infra.phases.context import TEXTFILES, MonitoringInputs, PhaseContext
from mlops_infra.render import parse_documents

Make = Callable[..., Cluster]
Objects = dict[tuple[str, str], dict[str, Any]]
RECEIVERS = [
    {
        "name": "team",
        "email": {
            "to": ["a@example.com", "b@example.com"],
            "sender": "x@example.com",
            "smarthost": "mail:587",
            "user": "u",
            "password": {"env": "X"},
        },
        "slack": {"url": {"env": "X"}, "channel": "#ops"},
        "pagerduty": {"routing_key": {"env": "X"}},
    },
    {"name": "log", "severities": ["info"], "webhook": {"url": "http://10.0.0.9:9095/a"}},
    {"name": "dead-man", "watchdog": True, "webhook": {"url": "http://10.0.0.9:9096/b"}},
]
SECRETS = {
    "receiver-team-email": Secret('pass"word'),
    "receiver-team-slack": Secret("https://hooks.example/T/B/key"),
    "receiver-team-pagerduty": Secret("routing"),
    "receiver-log-webhook": Secret("http://10.0.0.9:9095/a"),
    "receiver-dead-man-webhook": Secret("http://10.0.0.9:9096/b"),
}


def by_name(cluster: Cluster, context: PhaseContext) -> Objects:
    return {(o["kind"], o["metadata"]["name"]): o for o in monitoring_objects(cluster, context)}


def pod_of(objects: Objects, name: str, kind: str = "Deployment") -> dict[str, Any]:
    found: dict[str, Any] = objects[kind, name]["spec"]["template"]
    return found


def program(name: str) -> str:
    found = shutil.which(name)
    assert found, f"these tests need {name}: apt-get install prometheus prometheus-alertmanager"
    return found


def receivers_of(config: Path, **labels: str) -> str:
    words = [program("amtool"), "config", "routes", "test", f"--config.file={config}"]
    words += [f"{key}={value}" for key, value in labels.items()]
    return subprocess.run(words, capture_output=True, text=True, check=True).stdout.strip()


def test_services_have_documented_names_and_ports(cluster: Cluster, context: PhaseContext) -> None:
    objects = by_name(cluster, context)
    wanted = {
        "prometheus-server": ("prometheus", 9090, 30900),
        "grafana": ("grafana", 3000, 30300),
        "alertmanager": ("alertmanager", 9093, None),
    }
    for name, (selected, number, node_port) in wanted.items():
        for service in (objects["Service", name]["spec"], objects["Service", f"{name}-lb"]["spec"]):
            assert service["selector"] == {"app.kubernetes.io/name": selected}
            assert [p["port"] for p in service["ports"]] == [number]
        assert objects["Service", name]["spec"]["ports"][0].get("nodePort") == node_port
        assert objects["Service", f"{name}-lb"]["spec"]["type"] == "LoadBalancer"
        assert pod_of(objects, selected)["metadata"]["labels"]["app.kubernetes.io/name"] == selected


def test_every_namespaced_object_is_in_monitoring(cluster: Cluster, context: PhaseContext) -> None:
    whole = {"Namespace", "ClusterRole", "ClusterRoleBinding"}
    for manifest in monitoring_objects(cluster, context):
        inside = manifest["metadata"].get("namespace")
        assert inside == (None if manifest["kind"] in whole else "monitoring")


@pytest.mark.parametrize(
    ("parts", "let_in"),
    [
        ({}, ["10.0.0.0/16"]),
        ({"monitoring": {"allow_from": ["192.168.7.0/24"]}}, ["192.168.7.0/24"]),
        ({"network": {}}, [f"10.0.{x}/32" for x in ("0.1", "1.1", "1.2", "1.3", "2.1", "2.2", "2.3")]),
    ],
)
def test_addresses_admit_the_networks_of_cluster_yaml(
    make: Make, context: PhaseContext, parts: dict[str, Any], let_in: list[str]
) -> None:
    objects = by_name(make(**parts), context)
    for name in ("prometheus-server-lb", "grafana-lb", "alertmanager-lb"):
        assert objects["Service", name]["spec"]["loadBalancerSourceRanges"] == let_in


def test_grafanas_password_is_only_in_a_secret(cluster: Cluster, context: PhaseContext) -> None:
    objects = by_name(cluster, context)
    kept = objects["Secret", "grafana-admin"]["data"]
    assert base64.b64decode(kept["admin-password"]).decode() == "s3cret-word"
    rest = json.dumps([o for (kind, _), o in objects.items() if kind != "Secret"])
    assert "s3cret-word" not in rest
    assert kept["admin-password"] not in rest
    for step in MONITORING.phase(cluster, context).steps:
        for change in filter(None, (r.diff(Facts()) for r in step.resources)):
            assert "s3cret-word" not in f"{change.diff} {change!r}"


def test_a_new_password_replaces_only_the_pod_of_grafana(cluster: Cluster, context: PhaseContext) -> None:
    other = replace(context, monitoring=MonitoringInputs(Secret("another")))
    before, after = by_name(cluster, context), by_name(cluster, other)
    changed = {key for key in before if before[key] != after[key]}
    assert changed == {("Secret", "grafana-admin"), ("Deployment", "grafana")}


def test_a_new_receiver_replaces_only_the_pods_of_alertmanager(make: Make, context: PhaseContext) -> None:
    other = replace(context, monitoring=replace(context.monitoring, secrets=SECRETS))
    before = by_name(make(), context)
    after = by_name(make(monitoring={"receivers": RECEIVERS}), other)
    assert {k for k in before if before[k] != after[k]} == {("Secret", "alertmanager"), ("Deployment", "alertmanager")}


def test_prometheus_stores_less_than_its_volume_can_hold(make: Make, context: PhaseContext) -> None:
    objects = by_name(make(monitoring={"prometheus": {"volume": "5Gi", "retention": "3d"}}), context)
    args = pod_of(objects, "prometheus")["spec"]["containers"][0]["args"]
    assert "--storage.tsdb.retention.size=4096MB" in args
    assert "--storage.tsdb.retention.time=3d" in args
    claim = objects["PersistentVolumeClaim", "prometheus"]["spec"]
    assert claim["resources"]["requests"]["storage"] == "5Gi"
    assert claim["storageClassName"] == "local-path"


def test_without_a_class_of_volumes_prometheus_claims_none(make: Make, context: PhaseContext) -> None:
    objects = by_name(make(storage={"class": "none"}), context)
    assert ("PersistentVolumeClaim", "prometheus") not in objects
    volumes = pod_of(objects, "prometheus")["spec"]["volumes"]
    assert {"name": "data", "emptyDir": {"sizeLimit": "10Gi"}} in volumes


def test_a_single_alertmanager_joins_the_one_that_it_replaces(make: Make, context: PhaseContext) -> None:
    hosts = {"masters": [{"name": "m", "address": "10.0.1.1"}], "workers": [{"name": "w", "address": "10.0.2.1"}]}
    spec = by_name(make(hosts=hosts), context)["Deployment", "alertmanager"]["spec"]
    assert spec["replicas"] == 1
    peers = "--cluster.peer=alertmanager-peers.monitoring.svc.cluster.local:9094"
    assert peers in spec["template"]["spec"]["containers"][0]["args"]


def test_disabled_monitoring_is_only_removed(make: Make, context: PhaseContext) -> None:
    (step,) = MONITORING.phase(make(monitoring={"enabled": False}), context).steps
    assert step.host == API
    assert [r.diff(Facts()) for r in step.resources] == [None]


def test_every_image_names_its_registry(cluster: Cluster, context: PhaseContext) -> None:
    for (kind, _), manifest in by_name(cluster, context).items():
        if kind in {"Deployment", "DaemonSet"}:
            for one in manifest["spec"]["template"]["spec"]["containers"]:
                assert one["image"].split("/")[0] in {"quay.io", "registry.k8s.io", "docker.io"}
                assert set(one["resources"]["requests"]) == {"cpu", "memory"}


def test_the_requests_fit_on_small_workers(cluster: Cluster, context: PhaseContext) -> None:
    asked = [
        (one["resources"]["requests"], manifest["spec"].get("replicas", len(cluster.hosts.workers)))
        for (kind, _), manifest in by_name(cluster, context).items()
        if kind in {"Deployment", "DaemonSet"}
        for one in manifest["spec"]["template"]["spec"]["containers"]
    ]
    assert sum(int(r["memory"].removesuffix("Mi")) * n for r, n in asked) < 1024
    assert sum(int(r["cpu"].removesuffix("m")) * n for r, n in asked) < 500


@pytest.mark.tools
def test_prometheus_accepts_the_configuration(tmp_path: Path, cluster: Cluster) -> None:
    (config,) = parse_documents(prometheus_config(cluster))
    jobs = [job["job_name"] for job in config["scrape_configs"]]
    assert len(jobs) == len(set(jobs)) == 18
    # Some promtools are built without Kubernetes service discovery, so another kind replaces it.
    for job in (*config["scrape_configs"], *config["alerting"]["alertmanagers"]):
        if job.pop("kubernetes_sd_configs", None):
            job["dns_sd_configs"] = [{"names": ["a.example"]}]
    file = tmp_path / "prometheus.yml"
    file.write_text(json.dumps(config))
    words = [program("promtool"), "check", "config", "--syntax-only", str(file)]
    said = subprocess.run(words, capture_output=True, text=True, check=False)
    assert said.returncode == 0, said.stdout + said.stderr


def test_hidden_or_missing_targets_are_not_scraped(make: Make) -> None:
    def jobs(**parts: Any) -> set[str]:
        (config,) = parse_documents(prometheus_config(make(**parts)))
        return {job["job_name"] for job in config["scrape_configs"]}

    hidden = jobs() - jobs(security={"expose_metrics": False})
    assert hidden == {"etcd", "kube-scheduler", "kube-controller-manager", "kube-proxy"}
    assert jobs() - jobs(ingress={"controller": "none"}) == {"ingress"}
    assert jobs() - jobs(metallb={"enabled": False}) == {"metallb"}


@pytest.mark.parametrize(
    ("version", "name", "is_protected"), [("0.15.3", "monitoring", False), ("0.16.2", "metricshttps", True)]
)
def test_metallb_is_scraped_as_its_version_demands(make: Make, version: str, name: str, is_protected: bool) -> None:
    (config,) = parse_documents(prometheus_config(make(versions={"metallb": version})))
    (job,) = [job for job in config["scrape_configs"] if job["job_name"] == "metallb"]
    assert job["relabel_configs"][0]["regex"] == name
    assert (job.get("scheme") == "https") == ("bearer_token_file" in job) == is_protected


def test_load_balancers_are_scraped(cluster: Cluster) -> None:
    (config,) = parse_documents(prometheus_config(cluster))
    jobs = {job["job_name"]: job for job in config["scrape_configs"]}
    assert jobs["node-exporter"]["static_configs"] == [{"targets": ["10.0.0.1:9100"], "labels": {"node": "lb-1"}}]
    assert jobs["haproxy"]["static_configs"] == [{"targets": ["10.0.0.1:8404"], "labels": {"node": "lb-1"}}]
    assert any(r.id == "packages:node-exporter" for r in balancer_exporter(cluster))


def test_targets_with_ipv6_addresses_have_brackets(make: Make) -> None:
    hosts = {
        "lb": [{"name": "lb-1", "address": "fd00::1"}],
        "masters": [{"name": "m1", "address": "fd00::2"}],
        "workers": [{"name": "w1", "address": "fd00::3"}],
    }
    (config,) = parse_documents(prometheus_config(make(hosts=hosts, network={"node_cidr": "fd00::/64"})))
    jobs = {job["job_name"]: job for job in config["scrape_configs"]}
    assert jobs["haproxy"]["static_configs"][0]["targets"] == ["[fd00::1]:8404"]
    (pattern,) = [r["regex"] for r in jobs["apiserver"]["relabel_configs"] if r.get("replacement") == "m1"]
    assert re.fullmatch(pattern, "[fd00::2]:6443")


def test_masters_write_metrics_where_node_exporter_reads(cluster: Cluster, context: PhaseContext, make: Make) -> None:
    args = pod_of(by_name(cluster, context), "node-exporter", "DaemonSet")["spec"]["containers"][0]["args"]
    assert f"--collector.textfile.directory=/host{TEXTFILES}" in args
    script = next(r for r in master_exporter(cluster) if r.id.endswith("mlops-infra-certificates"))
    change = script.diff(Facts())
    assert change is not None
    assert TEXTFILES in change.diff + repr(change.actions) + str(getattr(script, "content", ""))
    off = make(monitoring={"enabled": False})
    assert all(r.id.startswith("missing:") for r in (*master_exporter(off), *balancer_exporter(off)))


@pytest.mark.tools
def test_alerts_are_routed_to_their_receivers(tmp_path: Path, make: Make) -> None:
    file = tmp_path / "alertmanager.yml"
    file.write_text(alertmanager_config(make(monitoring={"receivers": RECEIVERS}), SECRETS))
    said = subprocess.run([program("amtool"), "check-config", str(file)], capture_output=True, text=True, check=False)
    assert said.returncode == 0, said.stdout + said.stderr
    assert receivers_of(file, alertname="HostDown", severity="critical") == "team"
    assert receivers_of(file, alertname="X", severity="info") == "log"
    assert receivers_of(file, alertname="TestAlert", severity="test") == "test of team,test of log"
    assert receivers_of(file, alertname="Watchdog", severity="none") == "dead-man,nobody"
    (config,) = parse_documents(file.read_text())
    team = next(r for r in config["receivers"] if r["name"] == "team")
    twin = next(r for r in config["receivers"] if r["name"] == "test of team")
    assert {**twin, "name": "team"} == team, "a test uses the same settings"
    assert [mail["to"] for mail in team["email_configs"]] == ["a@example.com", "b@example.com"]
    assert team["email_configs"][0]["auth_password"] == 'pass"word'
    assert team["slack_configs"][0]["api_url"].endswith("/key")


@pytest.mark.tools
def test_the_alert_of_a_run_goes_to_the_platform_only_without_a_receiver_of_its_team(tmp_path, make):
    own = {"name": "of-apps", "team": "apps", "email": RECEIVERS[0]["email"]}
    secrets = SECRETS | {key.replace("-team-", "-of-apps-"): value for key, value in SECRETS.items()}
    file = tmp_path / "alertmanager.yml"
    file.write_text(alertmanager_config(make(monitoring={"receivers": [*RECEIVERS, own]}), secrets))
    assert receivers_of(file, alertname="MlRunFailed", severity="warning", namespace="apps") == "of-apps,nobody"
    assert receivers_of(file, alertname="MlRunFailed", severity="warning", namespace="other") == "team"
    assert receivers_of(file, alertname="MlEndpointDown", severity="critical", namespace="apps") == "team,of-apps"


def test_alertmanagers_secrets_are_only_in_a_secret(make: Make, context: PhaseContext) -> None:
    given = replace(context, monitoring=replace(context.monitoring, secrets=SECRETS))
    objects = by_name(make(monitoring={"receivers": RECEIVERS}), given)
    text = base64.b64decode(objects["Secret", "alertmanager"]["data"]["alertmanager.yml"]).decode()
    assert "hooks.example" in text
    assert "hooks.example" not in json.dumps([o for (kind, _), o in objects.items() if kind != "Secret"])


def test_provisioning_is_what_grafana_documents(cluster: Cluster) -> None:
    """https://grafana.com/docs/grafana/latest/administration/provisioning/: keys, and what they may hold."""
    (sources,) = parse_documents(provisioning(cluster)["datasources.yaml"])
    assert sources["apiVersion"] == 1
    for source in sources["datasources"]:
        known = {"name", "type", "access", "orgId", "uid", "url", "user", "database", "basicAuth", "isDefault"}
        assert set(source) <= known | {"jsonData", "secureJsonData", "version", "editable", "withCredentials"}
        assert source["access"] in {"proxy", "direct"}
        assert source["type"] == "prometheus"
    (boards,) = parse_documents(provisioning(cluster)["dashboards.yaml"])
    assert boards["apiVersion"] == 1
    for provider in boards["providers"]:
        known = {"name", "orgId", "folder", "folderUid", "type", "disableDeletion", "updateIntervalSeconds"}
        assert set(provider) <= known | {"allowUiUpdates", "options"}
        assert provider["type"] == "file"
        assert set(provider["options"]) <= {"path", "foldersFromFilesStructure"}


def test_dashboards_use_the_provisioned_data_source(cluster: Cluster, context: PhaseContext) -> None:
    objects = by_name(cluster, context)
    (sources,) = parse_documents(provisioning(cluster)["datasources.yaml"])
    files = objects["ConfigMap", "grafana-dashboards"]["data"]
    assert set(files) == {f"{board['name']}.json" for board in MONITORING.all_dashboards() + METALLB.all_dashboards()}
    for text in files.values():
        board = json.loads(text)
        assert board["panels"]
        assert len({panel["id"] for panel in board["panels"]}) == len(board["panels"])
        for panel in board["panels"]:
            assert panel["datasource"] == {"type": "prometheus", "uid": sources["datasources"][0]["uid"]}
            assert panel["gridPos"]["x"] + panel["gridPos"]["w"] <= 24
            assert all(target["expr"] for target in panel["targets"])
    (boards,) = parse_documents(provisioning(cluster)["dashboards.yaml"])
    mounts = pod_of(objects, "grafana")["spec"]["containers"][0]["volumeMounts"]
    path = boards["providers"][0]["options"]["path"]
    assert {"name": "dashboards", "mountPath": path} in mounts


def test_the_users_dashboards_are_added_to_ours(cluster: Cluster, context: PhaseContext) -> None:
    given = replace(context, monitoring=replace(context.monitoring, dashboards={"shop.json": "{}"}))
    assert by_name(cluster, given)["ConfigMap", "grafana-dashboards"]["data"]["own-shop.json"] == "{}"
