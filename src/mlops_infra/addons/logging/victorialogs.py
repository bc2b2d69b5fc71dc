"""VictoriaLogs, and a vlagent on every node that sends it the logs of containers."""

from __future__ import annotations

import json
from typing import Any

from mlops_infra.addons.logging.shared import PORT, READER, STORE_PORT, WRITER, Routes, images_of, store_host
from mlops_infra.model.cluster import AUDIT_LOG, Cluster
from mlops_infra.phases.addon.manifests import manifests

__all__ = ["NO_TEXT", "ROUTES", "collector_objects"]

ROUTES: Routes = {
    "admin": {".*": STORE_PORT},
    READER: {"/select/.*|/health": STORE_PORT},
    WRITER: {"/insert/.*": STORE_PORT},
}
NO_TEXT = "-"
"""The text of a JSON line that has only fields."""
_LOGIN = "/etc/log-store"
_SENDER = {"host": "$(NODE)", "kubernetes.collector_ip": "$(POD_IP)"}
"""Fields of every line. By the address the sidecar tells lines that were sent again after a power cut."""
_STATIC_PODS = ("etcd", "kube-apiserver", "kube-controller-manager", "kube-scheduler")


def collector_objects(cluster: Cluster) -> tuple[dict[str, Any], ...]:
    flags = (
        f"-remoteWrite.url=http://{store_host(cluster)}:{PORT}/insert/native",
        f"-remoteWrite.basicAuth.username={WRITER}",
        f"-remoteWrite.basicAuth.passwordFile={_LOGIN}/password",
        # Lines wait on the node's disk while the store is away. The default has no limit.
        "-remoteWrite.maxDiskUsagePerURL=1GiB",
        "-remoteWrite.retryMaxTime=10s",
        # A store that hangs takes the batch later: sent again, it would be there twice.
        "-remoteWrite.sendTimeout=5m",
        # In order: with more queues a power cut leaves gaps, and the sidecar cannot delete what arrives twice.
        "-remoteWrite.queues=1",
        "-tmpDataPath=/var/lib/vlagent",
        "-memory.allowedBytes=32MiB",
        "-insert.disable",
        "-enableTCP6",
        f"-defaultMsgValue={NO_TEXT}",
        *_collected(cluster),
    )
    return manifests("logging/collector", cluster, name="vlagent", images=images_of(cluster), flags=flags)


def _collected(cluster: Cluster) -> tuple[str, ...]:
    """vlagent learns of containers from the API. Those of the control plane are read by their path instead: when the
    API is down, it does not know the containers that try to start, whose logs have the reason."""
    names = ",".join(f'"{name}"' for name in _STATIC_PODS)
    static = f'"kubernetes.pod_annotations.kubernetes.io/config.mirror":* kubernetes.container_name:in({names})'
    flags = [
        "-kubernetesCollector",
        f"-kubernetesCollector.extraFields={json.dumps(_SENDER)}",
        f"-kubernetesCollector.excludeFilter={static}",
        "-fileCollector.refreshInterval=2s",
        "-fileCollector.hostnameField=",
        "-fileCollector.streamFields=kubernetes.container_name,kubernetes.pod_name,kubernetes.pod_namespace",
    ]
    for name in _STATIC_PODS:
        fields = {
            **_SENDER,
            "kubernetes.container_name": name,
            "kubernetes.pod_name": f"{name}-$(NODE)",
            "kubernetes.pod_namespace": "kube-system",
        }
        flags.append(f"-fileCollector.glob=/var/log/pods/kube-system_{name}-*/{name}/*.log")
        flags.append(f"-fileCollector.extraFields={json.dumps(fields)}")
    if cluster.security.audit:
        # As a pattern: vlagent warns of a missing file every time, and workers have none. The files beside it are older
        # parts of this one, which it has read already.
        fields = {**_SENDER, "SYSLOG_IDENTIFIER": "audit"}
        flags.append(f"-fileCollector.glob={AUDIT_LOG[:-1]}[g]")
        flags.append(f"-fileCollector.extraFields={json.dumps(fields)}")
        flags += ["-fileCollector.msgField=requestURI", "-fileCollector.timeField=requestReceivedTimestamp"]
    return tuple(flags)
