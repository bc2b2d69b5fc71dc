"""Renewal of certificates, broken extensions of the API, and masters that lose their etcd data."""

from __future__ import annotations

import json
from contextlib import contextmanager

import pytest
from instances import free_instance
from platform_lab import PlatformLab, wait_for

from reference_platform import pinned_text

pytestmark = [
    pytest.mark.lab,
    pytest.mark.long,
    pytest.mark.timeout(1500),
    pytest.mark.usefixtures("can_have_a_lab"),
    pytest.mark.covers("app/certificates.py", "operations/certificates.py", "templates/certificates", "phases/kubeadm"),
]

MASTERS = ("master-1", "master-2", "master-3")
SMALL = (
    "metallb: {enabled: false}\ningress: {controller: none}\nmonitoring: {enabled: false}\nmetrics: {enabled: false}\n"
)
EXPIRE = """cd /etc/kubernetes/pki
for name in apiserver apiserver-etcd-client etcd/server etcd/peer; do
  case $name in *etcd*) ca=etcd/ca ;; *) ca=ca ;; esac
  openssl x509 -in $name.crt -x509toreq -copy_extensions copyall -signkey $name.key -out /root/old.csr
  openssl x509 -req -in /root/old.csr -copy_extensions copyall -CA $ca.crt -CAkey $ca.key -set_serial 7 \\
    -not_before 20240101000000Z -not_after 20250101000000Z -out $name.crt
done"""
STOP = "crictl ps -q --label io.kubernetes.container.name={} | xargs -r crictl stop --timeout 1"
# Beside an API server that hangs without its etcd, a kubelet takes minutes to start anything.
WIPE = (
    f"systemctl stop kubelet; {STOP.format('kube-apiserver')}; {STOP.format('etcd')}; "
    "rm -rf /var/lib/etcd/member; systemctl start kubelet"
)
BROKEN = """apply -f - <<END
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {name: policy}
webhooks:
  - name: pods.policy.example.test
    admissionReviewVersions: [v1]
    sideEffects: None
    namespaceSelector: {matchExpressions: [{key: kubernetes.io/metadata.name, operator: NotIn, values: [kube-system]}]}
    clientConfig: {service: {namespace: policy, name: engine}}
    rules: [{apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [pods]}]
---
apiVersion: apiregistration.k8s.io/v1
kind: APIService
metadata: {name: v1.reports.example.test}
spec: {group: reports.example.test, version: v1, groupPriorityMinimum: 1, versionPriority: 1,
  insecureSkipTLSVerify: true, service: {namespace: policy, name: engine}}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: rules.policy.example.test}
spec:
  group: policy.example.test
  scope: Namespaced
  names: {plural: rules, kind: Rule}
  versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object}}}]
  conversion:
    strategy: Webhook
    webhook: {conversionReviewVersions: [v1], clientConfig: {service: {namespace: policy, name: engine}}}
END"""


@contextmanager
def built(directory, masters):
    lab = PlatformLab(directory / "cluster.yaml", free_instance("r"))
    hosts = "".join(
        f"    - {{name: {name}, address: 10.110.190.2{n}, taints: []}}\n" for n, name in enumerate(masters, 2)
    )
    lab.config.write_text(
        pinned_text(
            "name: repairs\nssh: {user: ubuntu}\nhosts:\n  lb: [{name: lb-1, address: 10.110.190.21}]\n"
            f"  masters:\n{hosts}{SMALL}"
        )
    )
    try:
        lab("lab", "up", "--install", "--yes", timeout=1800)
        lab.json("up", "--yes", "--no-smoke", timeout=1300)
        yield lab
    finally:
        lab.run("lab", "down")


def findings(lab):
    return json.loads(lab.run("--lab", "--json", "doctor").stdout)["findings"]


def servers(lab):
    return {lab.on(name, "crictl ps -q --label io.kubernetes.container.name=kube-apiserver") for name in MASTERS}


def lose_data(lab, host):
    """Returns the remedy of `doctor`, after etcd has tried to start without its data."""
    lab.on(host, WIPE)
    wait_for(lambda: "db" in lab.on(host, "ls /var/lib/etcd/member/snap", check=False))
    found = findings(lab)
    assert (found[0]["check"], found[0]["host"]) == ("etcd.data", host), found
    for words in (("plan",), ("up", "--yes")):
        done = lab.run("--lab", *words)
        told = done.stdout + done.stderr
        assert done.returncode, told
        assert "the data of its etcd member is gone" in told
        assert "interrupted" not in told
    return found[0]["remedy"]


@pytest.fixture(scope="class")
def three(tmp_path_factory):
    with built(tmp_path_factory.mktemp("three"), MASTERS) as lab:
        yield lab


class TestThreeMasters:
    def test_doctor_names_a_service_that_extensions_of_the_api_miss(self, three):
        three.kubectl(BROKEN)
        (found,) = (one for one in findings(three) if one["check"] == "extensions.broken")
        three.kubectl(BROKEN.replace("apply", "delete", 1))
        assert found["severity"] == "error"
        assert "CREATE of pods in all namespaces but kube-system" in found["evidence"]
        assert [line.split()[0] for line in found["evidence"].splitlines()] == ["webhook", "APIService", "CRD"]

    def test_a_renewal_restarts_each_api_server_outside_of_haproxy(self, three):
        before = servers(three)
        results = three.json("certs", "renew", "--all", "--yes")["results"]
        changed = {one["phase"] for one in results if one["outcome"] == "changed"}
        assert changed >= {f"{name}-{way}" for name in MASTERS for way in ("leave", "back")}
        assert not before & servers(three)
        assert not [one for one in three.json("certs", "renew", "--yes")["results"] if one["outcome"] == "changed"]

    def test_a_master_without_its_data_joins_again(self, three):
        """The first: its manifest makes etcd begin a new cluster."""
        remedy = lose_data(three, "master-1")
        assert remedy == "mlops-infra masters replace master-1 --allow-reset"
        three.json(*remedy.split()[1:], "--yes", timeout=900)
        assert not [one for one in findings(three) if one["check"].startswith("etcd.")]
        assert three.json("plan")["empty"]

    def test_a_cluster_whose_certificates_have_all_expired_is_repaired(self, three):
        for name in MASTERS:
            three.on(name, f"{EXPIRE}; {STOP.format('kube-apiserver')}; {STOP.format('etcd')}")
        three.json("certs", "renew", "--yes", timeout=900)
        assert set(three.nodes()) == set(MASTERS)


def test_the_only_master_gets_its_data_from_a_backup(tmp_path):
    with built(tmp_path, MASTERS[:1]) as lab:
        lab.kubectl("create configmap kept")
        lab.json("backup", "etcd", "--yes")
        remedy = lose_data(lab, "master-1")
        assert remedy == "mlops-infra backup restore --roll-back"
        lab("--lab", *remedy.split()[1:], "--yes", timeout=900)
        lab.kubectl("get configmap kept")
