"""`upgrade apply addons` on a small platform with the default versions: it keeps its metrics and its volumes."""

import json
from urllib.parse import urlencode

import pytest
from instances import free_instance
from platform_lab import PlatformLab, wait_for

from mlops_infra.model.checks.addon_versions import enabled_addons
from mlops_infra.model.load import load_cluster
from reference_platform import pinned_text

pytestmark = [
    pytest.mark.lab,
    pytest.mark.long,
    pytest.mark.timeout(4000),
    pytest.mark.covers(
        "app/upgrade",
        "phases/addon",
        "addons/monitoring/release.toml",
        "addons/storage",
        "addons/metrics",
        "addons/flannel",
    ),
]

CONFIG = """\
name: addons
ssh: {user: ubuntu}
hosts:
  masters: [{name: master-1, address: 10.119.8.11}]
ingress: {controller: none}
metallb: {enabled: false}
metrics: {enabled: false}
security: {allow_from: [10.119.8.1/32]}
monitoring:
  prometheus: {scrape_interval: 10s}
"""
CLAIM = """\
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: new, annotations: {volume.kubernetes.io/selected-node: master-1}}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}
"""


@pytest.fixture(scope="module")
def small(can_have_a_lab, tmp_path_factory):
    lab = PlatformLab(tmp_path_factory.mktemp("addons") / "cluster.yaml", free_instance("a"))
    lab.config.write_text(pinned_text(CONFIG))
    lab("--lab", "mirror", "build", "--addons", timeout=3000)
    try:
        lab("lab", "up", "--install", "--yes", timeout=3000)
        lab.up()
        yield lab
    finally:
        lab.run("lab", "down")


def asked(lab, query, **more):
    url = f"http://10.119.8.11:30900/api/v1/query?{urlencode({'query': query, **more})}"
    done = lab.run("lab", "curl", "--", "-sf", "-m", "10", url)
    return json.loads(done.stdout)["data"]["result"] if done.returncode == 0 else []


def test_add_ons_get_supported_releases_and_keep_their_metrics(small):
    wait_for(lambda: asked(small, "prometheus_build_info"), every=3)
    (before,) = asked(small, "prometheus_build_info")
    assert before["metric"]["version"].startswith("2.53")
    assert small.json("plan")["empty"]

    planned = small.json("upgrade", "plan", "addons", rc=2)["components"]
    expected = enabled_addons(load_cluster(small.config).cluster)
    assert {name: change["to"] for name, change in planned.items()} == expected
    small("--lab", "upgrade", "apply", "addons", "--yes", timeout=900)

    assert asked(small, "prometheus_build_info", time=before["value"][0]) == [before]
    for name in ("prometheus", "alertmanager", "node_exporter"):
        wait_for(lambda name=name: asked(small, f'{name}_build_info{{version="{expected[name]}"}}'), every=3)
    for query in ("cluster:events:count", 'kube_pod_container_info{image=~".*kube-state-metrics.*"}'):
        wait_for(lambda query=query: asked(small, query), every=3)
    # The earlier exporter has a label with the name of each event.
    assert asked(small, 'kube_customresource_event_count{event=""}')
    wait_for(lambda: small.run("--lab", "monitoring", "status").returncode == 0, 180, 3)
    assert not asked(small, "prometheus_rule_evaluation_failures_total > 0")
    small.kubectl(f"apply -f - <<'EOF'\n{CLAIM}EOF")
    small.kubectl("wait pvc/new --for=jsonpath={.status.phase}=Bound --timeout=120s")
    assert small.json("plan")["empty"]
    small("--lab", "upgrade", "plan", "addons")
