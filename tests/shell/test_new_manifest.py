"""A real kubeadm writes damaged manifests again. kubectl, crictl and systemctl are stand-ins."""

import pytest
from products import KUBEADM
from sandbox import Sandbox, needs_root

from mlops_infra.model.cluster import ENCRYPTION_FILE
from mlops_infra.phases.kubeadm.config import cluster_configuration
from mlops_infra.phases.kubeadm.damaged import intact_manifests
from mlops_infra.phases.kubeadm.node_settings import node_settings
from mlops_infra.render import to_yaml
from reference_platform import reference_cluster

pytestmark = [needs_root, pytest.mark.skipif(not KUBEADM, reason="the lab has built no kubeadm here yet")]

HOSTS = {"masters": [{"name": "m", "address": "10.0.0.11"}]}
CLUSTER = reference_cluster(
    {"name": "site", "ssh": {"user": "ops"}, "hosts": HOSTS, "security": {"encrypt_secrets": True}}
)
ETCD, SERVER, *OTHERS = intact_manifests(CLUSTER, CLUSTER.hosts.masters[0])
MANIFESTS = "/etc/kubernetes/manifests"


@pytest.fixture
def master():
    box = Sandbox("dash")
    for program, text in (("kubectl", "cat /tmp/configuration"), ("crictl", "echo id"), ("systemctl", ":")):
        box.run(f"cd /usr/local/bin; rm -f {program}; printf '#!/bin/sh\\n{text}\\n' >{program}; chmod +x {program}")
    box.run(f"ln -sf {KUBEADM} /usr/local/bin/kubeadm; mkdir -p {MANIFESTS} /var/lib/etcd/member/wal")
    box.run(f"cd {MANIFESTS}; touch etcd.yaml kube-controller-manager.yaml kube-scheduler.yaml")
    box.run(f"echo 'spec: [' >{MANIFESTS}/kube-apiserver.yaml")
    yield box
    box.close()


def test_they_come_from_the_cluster_and_are_as_declared(master):
    master.exchange("cat >/tmp/configuration", to_yaml(cluster_configuration(CLUSTER)).encode())
    assert all(master.converge(one) for one in (ETCD, SERVER, *OTHERS))
    assert not any(map(master.diff, node_settings(CLUSTER, CLUSTER.hosts.masters[0])))
    assert "DenyServiceExternalIPs" not in master.run(f"cat {MANIFESTS}/kube-apiserver.yaml")
    assert master.run("cat /var/lib/mlops-infra/damaged/*") == "spec: [\n"


def test_without_an_api_they_come_from_cluster_yaml(master):
    assert master.converge(SERVER)
    assert ENCRYPTION_FILE in master.run(f"cat {MANIFESTS}/kube-apiserver.yaml")


def test_etcd_without_data_gets_none(master):
    master.run("rm -r /var/lib/etcd/member")
    assert "etcd has no data" in master.send(master.batch(master.diff(ETCD))).failure.output
    assert master.run(f"cat {MANIFESTS}/etcd.yaml") == ""
