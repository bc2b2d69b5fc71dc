"""Exporters in the cluster: node-exporter on every node, and kube-state-metrics."""

from __future__ import annotations

from typing import Any

from mlops_infra.addons.monitoring.host_exporters import TEXTFILES
from mlops_infra.addons.monitoring.prometheus import NAMESPACE
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.releases.upgrade_path import is_older
from mlops_infra.model.sections.logging import PYTHON
from mlops_infra.phases.addon.objects import (
    NOBODY,
    account,
    cluster_role,
    cluster_role_binding,
    config_map,
    container,
    daemon_set,
    deployment,
    digest,
    pod_security,
    rule,
)
from mlops_infra.phases.addon.shared import evict_early
from mlops_infra.render import plain_templates

__all__ = ["exporter_images", "kube_state_metrics_objects", "node_exporter_objects"]

_STATE = "kube-state-metrics"
_NODE = "node-exporter"


def exporter_images(cluster: Cluster) -> tuple[str, str]:
    versions = cluster.versions
    return (
        f"quay.io/prometheus/node-exporter:v{versions.node_exporter}",
        f"registry.k8s.io/kube-state-metrics/kube-state-metrics:v{versions.kube_state_metrics}",
    )


def node_exporter_objects(cluster: Cluster) -> tuple[dict[str, Any], ...]:
    # Without mounts of single containers.
    mounts = "^/(dev|proc|sys|run|var/lib/(docker|containerd|kubelet)/.+)($|/)"
    pod: dict[str, Any] = {
        "automountServiceAccountToken": False,
        "hostNetwork": True,
        "hostPID": True,
        "priorityClassName": "system-node-critical",
        "securityContext": {"runAsNonRoot": True, "runAsUser": NOBODY},
        "tolerations": [{"operator": "Exists"}],
        "containers": [
            container(
                _NODE,
                exporter_images(cluster)[0],
                (
                    "--path.rootfs=/host",
                    f"--collector.textfile.directory=/host{TEXTFILES}",
                    f"--collector.filesystem.mount-points-exclude={mounts}",
                    "--collector.netclass.ignored-devices=^(veth.*)$",
                    "--collector.netdev.device-exclude=^(veth.*)$",
                    "--no-collector.wifi",
                    *(("--collector.network_route",) if cluster.network.cni == "flannel" else ()),
                ),
                ports={"metrics": 9100},
                cpu="10m",
                memory="24Mi",
                ready=("/", "metrics"),
                volumeMounts=[
                    {"name": "root", "mountPath": "/host", "readOnly": True, "mountPropagation": "HostToContainer"}
                ],
            )
        ],
        "volumes": [{"name": "root", "hostPath": {"path": "/"}}],
    }
    return (daemon_set(_NODE, NAMESPACE, pod),)


def kube_state_metrics_objects(cluster: Cluster) -> tuple[dict[str, Any], ...]:
    """Metrics about objects of the API, and about the cluster's events."""
    image = exporter_images(cluster)[1]
    # Later releases describe only kinds that have a custom resource definition.
    counts_events = is_older(cluster.versions.kube_state_metrics, "2.15")
    counter, files = _events_by_configuration(image) if counts_events else _events_by_script()
    pod: dict[str, Any] = {
        "serviceAccountName": _STATE,
        "securityContext": pod_security(NOBODY),
        "containers": [
            container(
                _STATE,
                image,
                ("--port=8080", "--telemetry-port=8081", f"--resources={','.join(_RESOURCES)}"),
                ports={"metrics": 8080, "telemetry": 8081},
                cpu="20m",
                memory="48Mi",
                ready=("/metrics", "telemetry"),
                alive=("/livez", "metrics"),
            ),
            counter,
        ],
        "volumes": [{"name": "config", "configMap": {"name": _STATE}}],
    }  # fmt: skip
    evict_early(pod)
    read_only = "list watch"
    return (
        account(_STATE, NAMESPACE),
        cluster_role(
            "mlops-infra-kube-state-metrics",
            (
                rule(
                    "core",
                    "configmaps endpoints limitranges namespaces nodes persistentvolumeclaims persistentvolumes pods "
                    "replicationcontrollers resourcequotas services",
                    read_only,
                ),
                rule("apps", "daemonsets deployments replicasets statefulsets", read_only),
                rule("batch", "cronjobs jobs", read_only),
                rule("autoscaling", "horizontalpodautoscalers", read_only),
                rule("policy", "poddisruptionbudgets", read_only),
                rule("certificates.k8s.io", "certificatesigningrequests", read_only),
                rule("storage.k8s.io", "storageclasses volumeattachments", read_only),
                rule("networking.k8s.io", "ingresses", read_only),
                rule("events.k8s.io" if counts_events else "core", "events", read_only),
                rule("apiextensions.k8s.io", "customresourcedefinitions", read_only),
            ),
        ),
        cluster_role_binding(
            "mlops-infra-kube-state-metrics", "mlops-infra-kube-state-metrics", NAMESPACE, _STATE
        ),
        config_map(_STATE, NAMESPACE, files),
        deployment(_STATE, NAMESPACE, pod, notes={"mlops-infra/config": digest(*files.values())}),
    )  # fmt: skip


def _events_by_configuration(image: str) -> tuple[dict[str, Any], dict[str, str]]:
    """A second kube-state-metrics that counts events, and its files. With custom resources configured, the first would
    report nothing until the cluster has a custom resource definition."""
    arguments = (
        "--port=8082",
        "--telemetry-port=8083",
        "--custom-resource-state-only",
        "--custom-resource-state-config-file=/etc/kube-state-metrics/events.yaml",
    )
    return container(
        "events", image, arguments, ports={"events": 8082, "telemetry-ev": 8083}, cpu="10m", memory="32Mi",
        mounts={"/etc/kube-state-metrics": "config"}, ready=("/metrics", "telemetry-ev"), alive=("/livez", "events"),
    ), {"events.yaml": plain_templates("monitoring", ".yaml")["events"]}  # fmt: skip


def _events_by_script() -> tuple[dict[str, Any], dict[str, str]]:
    """A container that counts events with a script of ours, and its files."""
    return container(
        "events", f"docker.io/{PYTHON}", ("/etc/events/events.py", "8082"), command=["python3"], ports={"events": 8082},
        cpu="10m", memory="32Mi", mounts={"/etc/events": "config"}, ready=("/livez", "events"),
        alive=("/livez", "events"),
    ), {"events.py": plain_templates("monitoring", ".py")["events"]}  # fmt: skip


_RESOURCES = (
    "certificatesigningrequests", "configmaps", "cronjobs", "daemonsets", "deployments", "endpoints",
    "horizontalpodautoscalers", "ingresses", "jobs", "limitranges", "namespaces", "nodes", "persistentvolumeclaims",
    "persistentvolumes", "poddisruptionbudgets", "pods", "replicasets", "replicationcontrollers", "resourcequotas",
    "services", "statefulsets", "storageclasses", "volumeattachments",
)  # fmt: skip
"""The resources with metrics. Not Secrets, because it would need permission to read them."""
