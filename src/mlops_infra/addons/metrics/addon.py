"""The add-on `metrics`: metrics-server, for `kubectl top` and horizontal autoscaling.

It queries the kubelets and verifies their serving certificates with the cluster's CA, which signs them after the
approver has checked them. Only in an adopted cluster they do not have such certificates.
"""

from __future__ import annotations

from typing import Any

from mlops_infra.addons.declaration import Addon
from mlops_infra.core import ApiObject
from mlops_infra.model.cluster import Cluster
from mlops_infra.phases.addon.checks import RunsCheck
from mlops_infra.phases.addon.objects import (
    account,
    cluster_role,
    cluster_role_binding,
    container,
    deployment,
    metadata,
    pod_security,
    port,
    role_binding,
    rule,
    service,
)
from mlops_infra.phases.addon.shared import evict_early
from mlops_infra.phases.addon.smoke import Result, Smoke, SmokeCheck, failed
from mlops_infra.render import render

__all__ = ["METRICS", "metrics_objects", "metrics_phase", "top_test"]

_SERVER = "metrics-server"
_NAMESPACE = "kube-system"
_FIRST_DATA = 130
"""Seconds until a new platform has the usage of all nodes."""
_ROOT_CA = "kube-root-ca.crt"
"""A ConfigMap with the cluster's CA, which Kubernetes creates in every namespace."""


def _images(versions: Any) -> tuple[str, ...]:
    return (f"registry.k8s.io/metrics-server/metrics-server:v{versions.metrics_server}",)


def metrics_objects(cluster: Cluster) -> tuple[dict[str, Any], ...]:
    reader = "system:aggregated-metrics-reader"
    kinds = ("view", "edit", "admin")
    return (
        account(_SERVER, _NAMESPACE),
        cluster_role(
            reader,
            (rule("metrics.k8s.io", "pods nodes"),),
            labels={f"rbac.authorization.k8s.io/aggregate-to-{kind}": "true" for kind in kinds},
        ),
        cluster_role("system:metrics-server", (rule("core", "nodes/metrics", "get"), rule("core", "pods nodes"))),
        cluster_role_binding("system:metrics-server", "system:metrics-server", _NAMESPACE, _SERVER),
        cluster_role_binding("metrics-server:system:auth-delegator", "system:auth-delegator", _NAMESPACE, _SERVER),
        role_binding(
            "metrics-server-auth-reader", "Role", "extension-apiserver-authentication-reader", _NAMESPACE, _SERVER
        ),
        service(_SERVER, _NAMESPACE, _SERVER, (port("https", 443),)),
        _deployment(cluster),
        {
            "apiVersion": "apiregistration.k8s.io/v1",
            "kind": "APIService",
            "metadata": metadata("v1beta1.metrics.k8s.io"),
            "spec": {
                "group": "metrics.k8s.io",
                "version": "v1beta1",
                "service": {"name": _SERVER, "namespace": _NAMESPACE},
                # As upstream: it creates a self-signed certificate at each start. The API server authenticates to it.
                "insecureSkipTLSVerify": True,
                "groupPriorityMinimum": 100,
                "versionPriority": 100,
            },
        },
    )


def _deployment(cluster: Cluster) -> dict[str, Any]:
    pod: dict[str, Any] = {
        "serviceAccountName": _SERVER,
        "priorityClassName": "system-cluster-critical",
        "securityContext": pod_security(1000),
        "containers": [
            container(
                _SERVER,
                _images(cluster.versions)[0],
                (
                    "--cert-dir=/tmp",
                    "--secure-port=10250",
                    "--kubelet-preferred-address-types=InternalIP",
                    "--kubelet-use-node-status-port",
                    # Kubelets that kubeadm has set up sign their certificates themselves.
                    "--kubelet-insecure-tls"
                    if cluster.is_adopted
                    else "--kubelet-certificate-authority=/etc/kubernetes-ca/ca.crt",
                    "--metric-resolution=15s",
                ),
                ports={"https": 10250},
                cpu="50m",
                memory="64Mi",
                mounts={"/tmp": "tmp", "/etc/kubernetes-ca": "ca"},  # noqa: S108 - in the container
                ready=("/readyz", "https"),
                alive=("/livez", "https"),
            )
        ],
        "volumes": [{"name": "tmp", "emptyDir": {}}, {"name": "ca", "configMap": {"name": _ROOT_CA}}],
    }
    evict_early(pod)
    return deployment(_SERVER, _NAMESPACE, pod)


def top_test(smoke: Smoke) -> SmokeCheck:
    """Tests the metrics API, whoever has installed it."""
    title, lines = "kubectl top shows the usage of nodes", list[str]()
    for _ in smoke.attempts(_FIRST_DATA):
        if not (said := smoke.run(render("metrics/smoke.sh.j2"))):
            return SmokeCheck("top", title, Result.SKIPPED, details="there is no metrics API (`metrics.enabled`)")
        lines = [*said.get("node", ()), *said.get("error", ())]
        if "node" in said and all(line and "<unknown>" not in line for line in lines):
            return SmokeCheck("top", title, Result.OK, "the API", f"{len(lines)} nodes")
    cause = "metrics-server is starting (it has no data in its first minute), or kubelet certificates are not signed."
    remedy = "kubectl get csr; kubectl -n kube-system logs deploy/metrics-server"
    return failed("top", title, "\n".join(lines), cause, remedy)


METRICS = Addon(
    name="metrics",
    title="Metrics API",
    objects_title=_SERVER,
    parts=lambda cluster: ("metrics",) if cluster.metrics.enabled else (),
    switch=("metrics.enabled", "false"),
    objects=lambda cluster, _: metrics_objects(cluster),
    images={"metrics": _images},
    is_early=True,
    namespace=_NAMESPACE,
    workloads={"metrics_server": ApiObject("apps/v1", "Deployment", _SERVER, _NAMESPACE)},
    versions=lambda _: ("metrics_server",),
    ports=(10250,),
    logs={_SERVER: f"{_NAMESPACE}_{_SERVER}*/*"},
    checks=(RunsCheck("metrics.server", "Does metrics-server run?", "`kubectl top` and autoscaling need it."),),
    smoke=lambda _: (top_test,),
)
metrics_phase = METRICS.phase
"""A released name."""
