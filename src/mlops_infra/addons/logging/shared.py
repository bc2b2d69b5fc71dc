"""What all log stores have in common: names, ports, logins, and the pods of their collectors."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.logging import log_images
from mlops_infra.phases.addon.objects import account, cluster_role, cluster_role_binding, daemon_set, rule

__all__ = [
    "FREE_SHARE",
    "NAMES",
    "NAMESPACE",
    "PORT",
    "READER",
    "SIDECAR_PORT",
    "STORE_PORT",
    "USED_SHARE",
    "WRITER",
    "WRITERS",
    "Routes",
    "collectors",
    "has_store",
    "images_of",
    "store_host",
    "store_name",
]  # fmt: skip

NAMESPACE = "central-logs"
NAMES = {"victorialogs": "victoria-logs", "opensearch": "opensearch", "elasticsearch": "elasticsearch"}
"""Of Deployment, Service and volume, by `logging.store`."""
PORT, STORE_PORT, SIDECAR_PORT = 9428, 9200, 9430
"""vmauth, which checks passwords; behind it the store, on the pod's loopback; health and metrics."""
WRITER, READER = "writer", "reader"
"""Users who only add lines (collectors and hosts), and who only search (Grafana and viewers)."""
WRITERS = "log-writers"
"""The Secret with the password of WRITER."""
USED_SHARE, FREE_SHARE = 0.8, 0.05
"""Of the volume: for stored lines, before the oldest are deleted; and what has to stay free, else the store refuses
lines. Not shares of the disk, as the stores' defaults are: a volume of local-path is on the disk of its node."""
Routes = Mapping[str, Mapping[str, int]]
"""For `admin`, READER and WRITER: the port in the pod, by the first regular expression that matches a path."""


def has_store(cluster: Cluster) -> bool:
    """Whether logging is on and there are nodes for the store."""
    return cluster.logging.enabled and bool(cluster.pod_nodes)


def store_name(cluster: Cluster) -> str:
    """Raises KeyError without a store."""
    return NAMES[cluster.logging.store]


def store_host(cluster: Cluster) -> str:
    """The DNS name of the store for pods."""
    return f"{store_name(cluster)}.{NAMESPACE}"


def images_of(cluster: Cluster) -> dict[str, str]:
    """`log_images` of all that cluster.yaml enables."""
    return {k: v for part in cluster.logging.parts for k, v in log_images(part, cluster.versions).items()}


def collectors(
    program: dict[str, Any], volumes: Mapping[str, dict[str, Any]], notes: Mapping[str, str] | None = None
) -> tuple[dict[str, Any], ...]:
    """A DaemonSet of this container, with its RBAC. It gets `volumes` by path, the node's logs, the node's name in
    $NODE, and /var/lib/NAME for positions and lines that wait."""
    name, role = program["name"], f"mlops-infra-{program['name']}"
    state = {"path": f"/var/lib/mlops-infra/{name}", "type": "DirectoryOrCreate"}
    mounted = {
        "/var/log": {"name": "logs", "hostPath": {"path": "/var/log"}},
        f"/var/lib/{name}": {"name": "state", "hostPath": state},
        **volumes,
    }
    mounts: list[dict[str, Any]] = [{"name": volume["name"], "mountPath": path} for path, volume in mounted.items()]
    mounts[0]["readOnly"] = True
    env = [{"name": "NODE", "valueFrom": {"fieldRef": {"fieldPath": "spec.nodeName"}}}, *program.get("env", ())]
    pod = {
        "serviceAccountName": name,
        "priorityClassName": "system-node-critical",
        # Only root can read the logs of containers.
        "securityContext": {"runAsUser": 0, "seccompProfile": {"type": "RuntimeDefault"}},
        "tolerations": [{"operator": "Exists"}],
        "containers": [program | {"env": env, "volumeMounts": mounts}],
        "volumes": list(mounted.values()),
    }
    return (
        account(name, NAMESPACE),
        cluster_role(role, (rule("core", "pods namespaces"), rule("core", "nodes", "get"))),
        cluster_role_binding(role, role, NAMESPACE, name),
        daemon_set(name, NAMESPACE, pod, notes=notes),
    )
