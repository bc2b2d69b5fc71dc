"""Which claims have a command before the backup, as the real kubectl reads it from a real API server."""

import json
from shlex import join

from api_server import needs_binaries, start_api_server
from sandbox import Sandbox

from mlops_infra.phases.volumes import DECLARING

pytestmark = needs_binaries

NOTE = {"mlops-infra.io/before-backup": "dump"}


def pod(name, notes=NOTE):
    volumes = [{"name": "data", "persistentVolumeClaim": {"claimName": f"of-{name}"}}, {"name": "tmp", "emptyDir": {}}]
    spec = {"containers": [{"name": "db", "image": "db"}], "volumes": volumes}
    return {"metadata": {"name": name, "labels": {"app": name}, "annotations": notes}, "spec": spec}


def workload(kind, name, notes=NOTE, **more):
    spec = {"selector": {"matchLabels": {"app": name}}, "template": pod(name, notes), **more}
    return {"apiVersion": "apps/v1", "kind": kind, "metadata": {"name": name}, "spec": spec}


def test_pods_that_have_not_ended_and_workloads_without_pods_declare_commands():
    claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    pods = (pod("pending"), pod("ended"), pod("plain", {}), pod("other", {"a": "b"}))
    objects = [
        {"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "default"}},
        *({"apiVersion": "v1", "kind": "Pod", **one} for one in pods),
        workload("Deployment", "stopped", replicas=0),
        workload("Deployment", "web", {}),
        workload("StatefulSet", "db", replicas=2, volumeClaimTemplates=[{"metadata": {"name": "wal"}, "spec": claim}]),
    ]
    box = Sandbox("dash")
    try:
        kubectl = start_api_server(box)
        box.run(f"{kubectl} create namespace shop")
        created = box.exchange(f"{kubectl} -n shop create -f -", "\n".join(map(json.dumps, objects)).encode())
        assert created.rc == 0, created
        box.run(f"""{kubectl} -n shop patch pod ended --subresource=status -p '{{"status": {{"phase": "Failed"}}}}'""")
        assert box.run(f"{kubectl} get {join(DECLARING)} -A").splitlines() == [
            "shop/of-pending Pod/pending",
            "shop/of-stopped Deployment/stopped",
            "shop/of-db StatefulSet/db",
            "shop/wal-db- StatefulSet/db 2",
        ]
    finally:
        box.close()
