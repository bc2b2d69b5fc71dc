"""`upgrade apply addons`: which add-ons get their supported release, and what Prometheus 3 means for a platform."""

import re

import pytest

from mlops_infra.addons.monitoring.upgrade import lost_metrics
from mlops_infra.app.site.context import open_site
from mlops_infra.app.upgrade.addons import unsupported_parts, write_addon_versions
from mlops_infra.app.upgrade.apply import Upgrade
from mlops_infra.core import Facts
from mlops_infra.phases.kubeadm.drift import CLUSTER_CONFIGURATION
from mlops_infra.phases.running_versions import WORKLOADS
from reference_platform import runs_as_reference

CONFIG = "name: c\nssh: {user: ops}\nhosts: {masters: [{name: m1, address: 10.0.0.11}]}\n"
OLD = {"grafana": "11.2.0", "prometheus": "2.53.3", "metrics_server": "0.7.2"}
BOTH = {"grafana": ("11.2.0", "12.4.15"), "prometheus": ("2.53.3", "3.13.5")}


def api(kubernetes="1.31.4", **running):
    kubeadm = {"data": {"ClusterConfiguration": f"kind: ClusterConfiguration\nkubernetesVersion: v{kubernetes}\n"}}
    pods = {
        WORKLOADS[name]: {"spec": {"template": {"spec": {"containers": [{"image": f"r.io/x:v{version}"}]}}}}
        for name, version in running.items()
    }
    return Facts({CLUSTER_CONFIGURATION: kubeadm, **pods})


@pytest.fixture
def config(tmp_path):
    (tmp_path / "cluster.yaml").write_text(CONFIG)
    runs_as_reference(tmp_path / "cluster.yaml")
    return tmp_path / "cluster.yaml"


@pytest.fixture
def planned(config, make_world):
    world = make_world(CONFIG)
    world.api.update(api(**OLD))
    return lambda *components: world.plan(Upgrade("", components, None))


@pytest.mark.parametrize(
    ("named", "components", "parts"),
    [
        ("", ["addons"], BOTH),
        ("grafana: 11.2.0", ["addons"], BOTH),
        ("", ["grafana"], {"grafana": BOTH["grafana"]}),
        ("grafana: 11.6.16", ["addons"], BOTH | {"grafana": ("11.2.0", "11.6.16")}),
        ("", [], {}),
        ("", ["containerd"], {}),
    ],
    ids=["all", "named as the default", "one", "pinned", "only when asked for", "another component"],
)
def test_add_ons_get_supported_releases_when_they_are_named(config, planned, named, components, parts):
    config.write_text(CONFIG + f"versions: {{{named}}}\n")
    assert planned(*components).parts == parts


def test_an_interrupted_upgrade_continues_from_the_file(config, planned):
    notes = []
    write_addon_versions(open_site(config), planned("addons").parts, notes.append)
    assert "cluster.yaml: versions.grafana is 12.4.15" in notes
    assert planned("addons").parts == planned().parts == BOTH


def test_rules_that_prometheus_3_reads_differently_are_named(config, planned):
    rule = "groups:\n- name: g\n  rules:\n  - {record: r, expr: '%s'}\n"
    (config.parent / "smooth.yaml").write_text(rule % "holt_winters(x[1h], 0.5, 0.5)")
    (config.parent / "bound.yaml").write_text(rule % 'x_bucket{le="5"} + x_bucket{le="0.5"}')
    config.write_text(CONFIG + "monitoring: {rules: [smooth.yaml, bound.yaml]}\n")
    plan = planned("addons")
    assert "Prometheus 3.13.5 does not start with the rules in smooth.yaml" in [f.brief for f in plan.refusals]
    assert any(f.brief.startswith('bound.yaml: `le="5"`') for f in plan.warnings)
    assert not [f for f in planned("grafana").refusals if "Prometheus" in f.brief]


@pytest.mark.parametrize(
    ("running", "wanted", "is_refused"),
    [("3.13.5", "2.53.3", True), ("3.13.5", "2.55.1", False), ("2.54.0", "2.53.3", False)],
)
def test_a_prometheus_that_cannot_read_the_metrics_is_refused(config, running, wanted, is_refused):
    config.write_text(CONFIG + f"versions: {{prometheus: {wanted}}}\n")
    found = lost_metrics(open_site(config).cluster, api(prometheus=running))
    assert [f.severity for f in found] == ["refuse"] * is_refused


ML = (
    "ingress: {controller: traefik, domain: ml.example.test}\nml: {tracking: true, registry: true, replicas: 3}\n"
    "name: c\nssh: {user: ops}\nhosts:\n  masters: [{name: m1, address: 10.0.0.11}]\n"
    "  workers: [{name: w1, address: 10.0.0.21}, {name: w2, address: 10.0.0.22}, {name: w3, address: 10.0.0.23}]\n"
)
RUNNING = {"cloudnative_pg": "1.30.2", "distribution": "3.1.2", "traefik": "3.7.13"}


def harm_warnings(config):
    warnings = open_site(config).warnings
    return {one.path.removeprefix("versions."): one.message for one in warnings if "upgrade apply" in one.message}


@pytest.mark.parametrize(
    ("name", "supported"), [("cloudnative_pg", "1.31.0"), ("distribution", "3.1.5"), ("traefik", "3.7.23")]
)
def test_the_step_in_the_warning_about_a_harmful_version_ends_the_warning(config, name, supported):
    config.write_text(ML + "versions: {kubernetes: 1.36.7}\n")
    component = re.search(r"run `mlops-infra upgrade apply (\S+)`", harm_warnings(config)[name])[1]
    assert component == name.replace("_", "-")
    parts = unsupported_parts(open_site(config), RUNNING, {name})
    assert parts == {name: (RUNNING[name], supported)}
    write_addon_versions(open_site(config), parts, print)
    assert harm_warnings(config).keys() == RUNNING.keys() - {name}


@pytest.mark.parametrize(("version", "moves"), [("3.7.20", True), ("3.7.19", False), ("3.7.23", False)])
def test_a_version_that_an_earlier_init_wrote_is_not_pinned(config, version, moves):
    config.write_text(ML + f"versions: {{traefik: {version}}}\n")
    parts = unsupported_parts(open_site(config), {"traefik": version}, {"traefik"})
    assert parts == ({"traefik": (version, "3.7.23")} if moves else {})
    assert "traefik" not in harm_warnings(config)


def test_the_step_names_what_has_to_happen_first(config):
    config.write_text(ML + "versions: {kubernetes: 1.31.4, distribution: 3.1.4}\n")
    found = harm_warnings(config)
    assert "1.31.0 needs Kubernetes 1.33: run `mlops-infra upgrade apply --to 1.33`, then" in found["cloudnative_pg"]
    assert "run `mlops-infra upgrade apply distribution`, and for a new one remove" in found["distribution"]


def test_a_single_instance_of_the_database_is_not_warned_of_failovers(config):
    config.write_text(ML.replace("replicas: 3", "replicas: 1") + "versions: {kubernetes: 1.36.7}\n")
    assert harm_warnings(config).keys() == {"distribution", "traefik"}


def test_the_plan_names_the_restart_of_the_database(config, make_world):
    text = ML + "versions: {kubernetes: 1.36.7}\nbackup: {nowhere: true}\n"
    config.write_text(text)
    world = make_world(text)
    world.api.update(api("1.36.7", **RUNNING))
    plan = world.plan(Upgrade("", ("cloudnative-pg",), None))
    assert plan.parts == {"cloudnative_pg": ("1.30.2", "1.31.0")}
    assert any("restarts the database" in one.brief for one in plan.warnings)
    assert not any("database" in one.brief for one in world.plan(Upgrade("", ("distribution",), None)).warnings)
