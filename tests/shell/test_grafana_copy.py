"""Which Grafana's database is copied into a volume, at a real API server. It has no nodes, so each copy fails."""

import json

import pytest
from api_server import needs_binaries, start_api_server
from sandbox import Sandbox

from mlops_infra.addons.monitoring.grafana import database_copies
from reference_platform import reference_cluster

pytestmark = [*needs_binaries, pytest.mark.long]

KUBECTL = "kubectl --kubeconfig /etc/kubernetes/admin.conf -n monitoring"
LABELS = {"app.kubernetes.io/name": "grafana"}
POD = {"containers": [{"name": "grafana", "image": "grafana"}]}
START_JOB = f"""\
(for _ in $(seq 60); do
  {KUBECTL} patch job grafana-copy --subresource=status --type=merge -p '{{"status":{{"active":1,"ready":1}}}}' && break
  sleep 1
done) >/dev/null 2>&1 </dev/null &
"""


@pytest.fixture
def master():
    made = Sandbox("dash")
    try:
        start_api_server(made)
        made.run("sed -i 's/api.example.test/127.0.0.9/' /etc/kubernetes/admin.conf")
        made.run(f"{KUBECTL} create namespace monitoring && {KUBECTL} create serviceaccount default")
        yield made
    finally:
        made.close()


def apply(master, version, kind, name, spec):
    manifest = {"apiVersion": version, "kind": kind, "metadata": {"name": name, "labels": LABELS}, "spec": spec}
    reply = master.exchange(f"{KUBECTL} apply -f -", json.dumps(manifest).encode())
    assert reply.rc == 0, reply.stderr


def deploy(master, volume):
    template = {"metadata": {"labels": LABELS}, "spec": POD | {"volumes": [volume]}}
    apply(master, "apps/v1", "Deployment", "grafana", {"selector": {"matchLabels": LABELS}, "template": template})


def add_pod(master, name, phase, **container):
    apply(master, "v1", "Pod", name, POD)
    states = [{"name": "grafana", "image": "grafana", "imageID": "", "ready": False, "restartCount": 0, **container}]
    patch = json.dumps({"status": {"phase": phase, "containerStatuses": states}})
    master.run(f"{KUBECTL} patch pod {name} --subresource=status --type=merge -p '{patch}'")


def test_only_a_pod_that_has_run_without_a_volume_is_copied(master):
    hosts = {"masters": [{"name": "m", "address": "10.0.0.1"}]}
    parts = {"storage": {"class": "local-path"}, "monitoring": {"enabled": True, "grafana": {"volume": "1Gi"}}}
    (action,) = database_copies(reference_cluster({"name": "site", "ssh": {"user": "o"}, "hosts": hosts, **parts}))

    def copy(before=""):
        reply = master.exchange(f"set -eu\n{before}{action.script}", action.stdin)
        return reply.rc, reply.stdout.decode() + reply.stderr

    assert copy() == (0, "")
    deploy(master, {"name": "data", "emptyDir": {}})
    add_pod(master, "evicted", "Failed", containerID="containerd://1")
    add_pod(master, "never-started", "Pending")
    assert copy() == (0, "")

    add_pod(master, "used", "Running", containerID="containerd://2")
    status, said = copy(START_JOB)
    assert status == 1 and "pod used does not have a host" in said and "stays as it is: the copy has failed" in said
    assert master.run(f"{KUBECTL} get jobs,pvc -o name").split() == ["persistentvolumeclaim/grafana"]

    deploy(master, {"name": "database", "persistentVolumeClaim": {"claimName": "grafana"}})
    assert copy() == (0, "")
