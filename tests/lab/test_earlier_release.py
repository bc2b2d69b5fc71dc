"""A platform and a bundle of an earlier release: today's code carries the one on, and restores the other."""

import json

import pytest
from earlier_release import earlier_release
from instances import free_instance
from platform_lab import PlatformLab

from mlops_infra.model.edit import set_value
from mlops_infra.model.site import Site
from reference_platform import runs_as_reference

pytestmark = [
    pytest.mark.lab,
    pytest.mark.long,
    pytest.mark.timeout(2400),
    pytest.mark.usefixtures("can_have_a_lab"),
    pytest.mark.covers("app/site", "app/restore", "migrations", "phases/record.py", "templates/record"),
]

RELEASES = {"0.5.0": "2ac697d4", "0.1.0": "ae928e7"}
CONFIG = """\
name: earlier
ssh: {user: ubuntu}
hosts:
  lb: [{name: lb-1, address: 10.119.31.11}]
  masters: [{name: master-1, address: 10.119.31.12}]
  workers: [{name: worker-1, address: 10.119.31.13, labels: {rack: 007}}]
metallb: {pool: [10.119.31.100-10.119.31.110]}
ingress: {replicas: 1}
monitoring: {rules: [shop.yaml], dashboards: [shop.json]}
kubelet: {config: {evictionHard: {memory.available: 100Mi}}}
backup: {keep_days: 30, schedule: {enabled: true}}
"""
STATE = """\
kubectl() { command kubectl --kubeconfig /etc/kubernetes/admin.conf "$@"; }
kubectl get pods -A -o 'jsonpath={range .items[*]}{.metadata.name} {..restartCount}{"\\n"}{end}'
kubectl get node worker-1 -o 'jsonpath={.metadata.labels.rack}'
cat /etc/mlops-infra/backup/recipients
"""
RESTARTED = ("alertmanager-", "grafana-", "network-polic", "node-exporter-", "prometheus-")
"""The pods that are new or have other settings since those releases. CHANGELOG.md announces them."""


def without_announced_restarts(state):
    return [line for line in state.splitlines() if not line.startswith(RESTARTED)]


def passwords(lab):
    return json.loads(lab.on("master-1", "cat /var/lib/mlops-infra/secrets.json"))


@pytest.mark.parametrize("version", RELEASES)
def test_it_is_carried_on_and_restored(version, tmp_path):
    lab = PlatformLab(tmp_path / "cluster.yaml", free_instance("l"))
    earlier = earlier_release(RELEASES[version], lab, tmp_path / "source")
    lab.config.write_text(CONFIG)
    # The file names no versions. From this note the lab takes those that its mirror needs.
    runs_as_reference(lab.config)
    (tmp_path / "shop.yaml").write_text("groups: [{name: shop, rules: [{record: shop:one, expr: vector(1)}]}]\n")
    (tmp_path / "shop.json").write_text('{"uid": "shop", "title": "Shop", "panels": []}\n')
    assert earlier("--version") == f"mlops-infra {version}\n"
    try:
        lab("lab", "up", "--install", "--yes", timeout=3000)
        if version == "0.5.0":
            earlier.forget_later_keys()
        for host in ("lb-1", "master-1", "worker-1"):  # 0.1 fails on the lab's stale package lists
            lab.on(host, "apt-get update -q")
        earlier.json("up", "--yes", "--no-smoke", timeout=1300)
        lab.kubectl("create configmap kept --from-literal=word=before")
        bundle = earlier.json("backup", "etcd")["bundle"]
        before = lab.on("master-1", STATE)
        earlier_passwords = passwords(lab)

        assert "(to decline it, set `kubelet.protect_platform: false`)" in " ".join(lab.json("plan", rc=2)["notes"])
        set_value(lab.config, ("kubelet", "protect_platform"), value=False)
        # From here on only the record and the bundle know the versions.
        Site(lab.config).values.unlink()
        lab.json("up", "--yes", "--no-smoke")
        after = lab.on("master-1", STATE)
        assert without_announced_restarts(after) == without_announced_restarts(before), "nothing else restarts"
        assert passwords(lab).items() >= earlier_passwords.items()
        for prefix in RESTARTED:
            pods = [line.split() for line in after.splitlines() if line.startswith(prefix)]
            assert {count for _, *counts in pods for count in counts} == {"0"}, f"{prefix} is missing or has crashed"
        assert lab.json("plan")["empty"]

        lab("lab", "reset", "--yes", timeout=900)
        done = lab.run("--lab", "backup", "restore", bundle, "--yes", timeout=1800)
        assert done.returncode == 0, done.stdout[-3000:] + done.stderr[-3000:]
        assert lab.kubectl("get configmap kept -o jsonpath={.data.word}") == "before"
        assert "ingress-nginx-controller-" in lab.on("master-1", STATE), "not the controller of a new platform"
        assert "v1.31.4" in lab.kubectl("get nodes")
        assert lab.json("plan")["empty"] and lab.json("smoke")["ok"]
    finally:
        lab.run("lab", "down", "--yes")
