"""The file that `init --ml` writes for one GPU server, and its phases.

Upstream's manifests are stand-ins with the workloads and the requests of the pinned ones.
"""

import json
from collections import defaultdict

from ml_cluster import BACKUP
from mlops_infra.app.init.answers import Answers, NewHost
from mlops_infra.app.init.new_config import compose
from mlops_infra.core import Secret, SystemFact
from mlops_infra.model.cluster import Cluster
from mlops_infra.phases.context import BackupInputs, PhaseContext
from mlops_infra.phases.programs import install_phases
from mlops_infra.render import parse_documents

GIB = 2**30
SERVER = {"name": "gpu-1", "address": "10.0.0.11", "gpu": "nvidia"}


def _named(name):
    return {"apiVersion": "v1", "metadata": {"name": name}}


def _workload(kind, name, namespace, container, **pod):
    spec = {"selector": {"matchLabels": {"app": name}}, "template": {"spec": {"containers": [container], **pod}}}
    return {"apiVersion": "apps/v1", "kind": kind, "metadata": {"name": name, "namespace": namespace}, "spec": spec}


def _upstream(name):
    everywhere = [{"operator": "Exists"}]
    flannel = {"name": "kube-flannel", "args": [], "env": []}
    flannel["resources"] = {"requests": {"cpu": "100m", "memory": "50Mi"}}
    network = {"kind": "ConfigMap", **_named("cfg"), "data": {"net-conf.json": "{}"}}
    operator = {"args": [], "securityContext": {}, "livenessProbe": {}, "readinessProbe": {}, "startupProbe": {}}
    conversion = {"conversion": {"webhook": {"clientConfig": {}}}}
    of_plugin = {"volumes": [], "priorityClassName": "system-node-critical"}
    documents = {
        "flannel": [network, _workload("DaemonSet", "flannel", "kube-flannel", flannel, tolerations=everywhere)],
        "metallb": [
            {"kind": "CustomResourceDefinition", **_named("bgppeers.metallb.io"), "spec": conversion},
            {"kind": "ValidatingWebhookConfiguration", **_named("metallb-webhook-configuration"), "webhooks": []},
            _workload("Deployment", "controller", "metallb-system", {"name": "controller"}),
            _workload("DaemonSet", "speaker", "metallb-system", {"name": "speaker"}, tolerations=everywhere),
        ],
        "cloudnative_pg": [_workload("Deployment", "cnpg-controller-manager", "cnpg-system", operator)],
        "nvidia_device_plugin": [
            _workload("DaemonSet", "nvidia-device-plugin-daemonset", "kube-system", {"volumeMounts": []}, **of_plugin)
        ],
    }
    # Kueue's files have no workload.
    return json.dumps(documents.get(name, [])).encode()


def one_server(**changes):
    """With a pool for MetalLB, and with a destination for backups, which adds the pod `dump`."""
    answers = Answers(
        "ml", "ubuntu", [NewHost(SERVER["name"], SERVER["address"])], ml="ml.example.test", pool="10.0.0.100-10.0.0.110"
    )
    (document,) = parse_documents(compose(answers))
    document |= {"hosts": {"masters": [SERVER]}}
    document["backup"] = {"copies": BACKUP["copies"]}
    return Cluster.model_validate(document | changes)


def phases_of(cluster):
    secrets = defaultdict(lambda: Secret("a-secret-of-the-test"))
    backup = BackupInputs(secrets=secrets)
    context = PhaseContext(Secret("stats-word"), _upstream, lambda _: b"KEY", backup=backup, secrets=secrets)
    return install_phases(cluster, context)


def machine(cpus=2, gib=8):
    return SystemFact("debian", "13", "trixie", "x86_64", "6.12", "h", "id", cpus, int(gib * GIB), 0.0, 2, (), "none")
