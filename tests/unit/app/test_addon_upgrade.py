"""`upgrade apply addons`: which add-ons get their supported release, and what Prometheus 3 means for a platform."""

import pytest

from mlops_infra.addons.monitoring.upgrade import lost_metrics
from mlops_infra.app.site.context import open_site
from mlops_infra.app.upgrade.addons import write_addon_versions
from mlops_infra.app.upgrade.apply import Upgrade
from mlops_infra.core import Facts
from mlops_infra.phases.kubeadm.drift import CLUSTER_CONFIGURATION
from mlops_infra.phases.running_versions import WORKLOADS

CONFIG = "name: c\nssh: {user: ops}\nhosts: {masters: [{name: m1, address: 10.0.0.11}]}\n"
OLD = {"grafana": "11.2.0", "prometheus": "2.53.3", "metrics_server": "0.7.2"}
BOTH = {"grafana": ("11.2.0", "12.4.15"), "prometheus": ("2.53.3", "3.13.5")}


def api(**running):
    kubeadm = {"data": {"ClusterConfiguration": "kind: ClusterConfiguration\nkubernetesVersion: v1.31.4\n"}}
    pods = {
        WORKLOADS[name]: {"spec": {"template": {"spec": {"containers": [{"image": f"r.io/x:v{version}"}]}}}}
        for name, version in running.items()
    }
    return Facts({CLUSTER_CONFIGURATION: kubeadm, **pods})


@pytest.fixture
def config(tmp_path):
    (tmp_path / "cluster.yaml").write_text(CONFIG)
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
