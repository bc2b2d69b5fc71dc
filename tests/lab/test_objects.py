"""Objects and data stay: those of others when a part is switched on and off, and all of them without a worker.

The tests of this module depend on each other: each uses the platform as the previous one left it.
"""

from __future__ import annotations

from collections.abc import Iterator

import pytest
from instances import free_instance
from platform_lab import PlatformLab, wait_for

from reference_platform import pinned_text

pytestmark = [
    pytest.mark.lab,
    pytest.mark.timeout(1500),
    pytest.mark.long,
    pytest.mark.covers("app/guards", "resources", "phases/addon"),
]

WORKER = "  workers:\n    - {name: worker-1, address: 10.119.21.13}\n"
CONFIG = f"""\
name: objects
ssh: {{user: ubuntu}}
hosts:
  lb:
    - {{name: lb-1, address: 10.119.21.11}}
  masters:
    - {{name: master-1, address: 10.119.21.12, taints: [{{key: node-role.kubernetes.io/control-plane}}]}}
{WORKER}metallb: {{pool: [10.119.21.100-10.119.21.110]}}
ingress: {{controller: nginx, replicas: 1}}
security: {{firewall: true}}
logging: {{store: victorialogs}}
monitoring: {{enabled: false}}
"""
ON = CONFIG.replace("enabled: false", "enabled: true")
IDS = "get namespaces,crd,pvc,deployments,daemonsets,services -A -o jsonpath='{.items[*].metadata.uid}'"


@pytest.fixture(scope="module")
def lab(tmp_path_factory: pytest.TempPathFactory, can_have_a_lab: None) -> Iterator[PlatformLab]:
    made = PlatformLab(tmp_path_factory.mktemp("objects") / "cluster.yaml", free_instance("o"))
    made.config.write_text(pinned_text(ON))
    try:
        made("lab", "up", "--install", "--yes", timeout=3000)
        up(made, CONFIG)
        yield made
    finally:
        made.run("lab", "down", "--yes")


def up(lab: PlatformLab, config: str, *options: str) -> None:
    lab.config.write_text(pinned_text(config))
    lab.json("up", "--yes", "--no-smoke", *options, timeout=1300)


def refusal(lab: PlatformLab, config: str) -> str:
    lab.config.write_text(pinned_text(config))
    done = lab.run("--lab", "--json", "up", "--yes")
    assert done.returncode == 1, done.stdout
    return done.stdout + done.stderr


def test_a_namespace_of_somebody_else_is_used_only_after_consent(lab: PlatformLab) -> None:
    lab.kubectl("create namespace monitoring")
    assert "kubectl annotate namespace/monitoring mlops-infra/adopted=true" in refusal(lab, ON)
    lab.kubectl("annotate namespace/monitoring mlops-infra/adopted=true")
    up(lab, ON)


def test_a_claim_is_not_deleted_for_another_setting(lab: PlatformLab) -> None:
    said = refusal(lab, ON + "storage: {class: none}\n")
    assert "PersistentVolumeClaim monitoring/prometheus would be deleted" in said
    assert "--allow-data-loss" in said
    lab.config.write_text(pinned_text(ON))


def test_the_add_ons_and_their_data_outlast_the_last_worker(lab: PlatformLab) -> None:
    before = lab.kubectl(IDS)
    lab.on("worker-1", "for one in /var/lib/mlops-infra/volumes/pvc-*; do echo kept >$one/mark; done")
    lab.json("workers", "remove", "worker-1", "--yes", "--allow-pod-loss", "--allow-volume-loss")
    assert lab.nodes() == {"master-1": True}
    assert not lab.on("worker-1", "ls /run/flannel", check=False)
    assert lab.json("plan")["empty"]
    lab.json("up", "--yes")
    assert lab.kubectl(IDS) == before
    up(lab, ON)
    assert lab.kubectl(IDS) == before
    assert lab.kubectl("-n central-logs get deployment victoria-logs -o jsonpath={.status.readyReplicas}") == "1"
    assert lab.on("worker-1", "cat /var/lib/mlops-infra/volumes/pvc-*/mark").split() == ["kept", "kept"]
    assert lab.on("lb-1", "systemctl is-active mlops-infra-journal prometheus-node-exporter").split() == ["active"] * 2
    wait_for(lambda: lab.on("lb-1", "curl -s -o /dev/null -w '%{http_code}' localhost/healthz", check=False) == "200")
    assert lab.json("plan")["empty"]


def test_parts_are_switched_off_and_what_others_made_stays(lab: PlatformLab) -> None:
    lab.kubectl("-n ingress-nginx create cronjob report --image=none --schedule='0 0 1 1 *'")
    up(
        lab,
        CONFIG.replace("controller: nginx", "controller: none").replace("metallb: {", "metallb: {enabled: false, "),
        "--allow-readdress",
    )
    names = lab.kubectl("get namespaces -o name").replace("namespace/", "").split()
    assert {"monitoring", "ingress-nginx"} <= set(names)
    assert "metallb-system" not in names
    assert lab.kubectl("-n monitoring get deployments,pvc -o name") == ""
    assert lab.kubectl("-n ingress-nginx get cronjobs,deployments,services -o name") == "cronjob.batch/report\n"
    assert lab.json("plan")["empty"]
