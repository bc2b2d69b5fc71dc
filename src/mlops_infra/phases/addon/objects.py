"""Constructors for the objects of the Kubernetes API that are computed, or have only a name to tell them apart."""

from __future__ import annotations

import base64
import hashlib
from collections.abc import Mapping, Sequence
from typing import Any

from mlops_infra.model.cluster import Cluster
from mlops_infra.resources.api_ownership import ADOPTED, KEEP

__all__ = [
    "NAME_LABEL",
    "NOBODY",
    "Manifest",
    "balanced",
    "binding",
    "budget",
    "config_map",
    "config_maps",
    "digest",
    "labels",
    "metadata",
    "namespace",
    "never_deleted",
    "pod_security",
    "secret",
    "volume_claim",
    "web_service",
]

Manifest = dict[str, Any]
NAME_LABEL = "app.kubernetes.io/name"
NOBODY = 65534
"""The user ID of `nobody`."""
_CONFIG_MAP_BYTES = 2**20
_RBAC = "rbac.authorization.k8s.io"


def labels(name: str) -> dict[str, str]:
    """The labels that Services and controllers select."""
    return {NAME_LABEL: name}


def metadata(name: str, inside: str = "", **more: Any) -> Manifest:
    """`inside`: the namespace; empty for cluster-wide objects."""
    return {"name": name, **({"namespace": inside} if inside else {}), **more}


def namespace(name: str, *, privileged: bool = False) -> Manifest:
    """`privileged`: Pod Security allows its pods to use the host, which exporters and volume helpers need."""
    level = {"pod-security.kubernetes.io/enforce": "privileged"} if privileged else {}
    return {"apiVersion": "v1", "kind": "Namespace", "metadata": metadata(name, labels={**labels(name), **level})}


def config_map(name: str, inside: str, files: Mapping[str, str]) -> Manifest:
    return {"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata(name, inside), "data": dict(files)}


def config_maps(name: str, inside: str, files: Mapping[str, str], volume: str) -> tuple[list[Manifest], Manifest]:
    """As many ConfigMaps as the files need, each of at most 1 MiB, and the volume that has them all."""
    parts: list[dict[str, str]] = [{}]
    free = _CONFIG_MAP_BYTES
    for key, text in files.items():
        if (free := free - len(text.encode())) < 0:
            parts.append({})
            free = _CONFIG_MAP_BYTES - len(text.encode())
        parts[-1][key] = text
    made = [config_map(f"{name}-{n}" if n > 1 else name, inside, part) for n, part in enumerate(parts, 1)]
    if len(made) == 1:
        return made, {"name": volume, "configMap": {"name": name}}
    # Under another name: the API refuses a volume that has what is left of its earlier type.
    sources = [{"configMap": {"name": one["metadata"]["name"]}} for one in made]
    return made, {"name": f"{volume}-{len(made)}", "projected": {"sources": sources}}


def pod_security(user: int, *, owns_volumes: bool = False) -> Manifest:
    """The security context of a pod that runs as `user` with the runtime's default seccomp profile.

    `owns_volumes`: its volumes get its group, so that it can write to them.
    """
    group = {"runAsGroup": user, "fsGroup": user} if owns_volumes else {}
    return {"runAsNonRoot": True, "runAsUser": user, **group, "seccompProfile": {"type": "RuntimeDefault"}}


def budget(name: str, inside: str) -> Manifest:
    """Drains take one pod of the workload at a time."""
    spec = {"maxUnavailable": 1, "selector": {"matchLabels": labels(name)}}
    return {"apiVersion": "policy/v1", "kind": "PodDisruptionBudget", "metadata": metadata(name, inside), "spec": spec}


def digest(*texts: str) -> str:
    """A short hash that changes with the texts. Not for secrets."""
    return hashlib.sha256("\0".join(texts).encode()).hexdigest()[:16]


def binding(kind: str, role: str, *, to: str, name: str = "", inside: str = "") -> Manifest:
    """The binding of a Role or ClusterRole to the service account `NAMESPACE/NAME`, by default named as the role."""
    home, _, account = to.partition("/")
    return {
        "apiVersion": f"{_RBAC}/v1",
        "kind": f"{kind}Binding",
        "metadata": metadata(name or role, (inside or home) if kind == "Role" else ""),
        "roleRef": {"apiGroup": _RBAC, "kind": kind, "name": role},
        "subjects": [{"kind": "ServiceAccount", "name": account, "namespace": home}],
    }


def encoded(files: Mapping[str, str]) -> dict[str, str]:
    return {key: base64.b64encode(text.encode()).decode() for key, text in files.items()}


def secret(name: str, inside: str, files: Mapping[str, str]) -> Manifest:
    data = encoded(files)
    return {"apiVersion": "v1", "kind": "Secret", "metadata": metadata(name, inside), "type": "Opaque", "data": data}


def web_service(
    name: str, inside: str, selects: str, port: int, *, target: int | str = "web", node_port: int = 0, **spec: Any
) -> Manifest:
    """A Service with the one port `web`, for the pods of the workload `selects`."""
    web = {"name": "web", "port": port, "protocol": "TCP", "targetPort": target}
    if node_port:
        web["nodePort"], spec["type"] = node_port, "NodePort"
    meta, spec = metadata(name, inside, labels=labels(selects)), {"selector": labels(selects), "ports": [web], **spec}
    return {"apiVersion": "v1", "kind": "Service", "metadata": meta, "spec": spec}


def data_volume(cluster: Cluster, claim: str, size: str) -> dict[str, Any]:
    """The volume `data` of a pod: the claim, or without a storage class a directory that is lost with the pod."""
    if cluster.storage.claimed:
        return {"name": "data", "persistentVolumeClaim": {"claimName": claim}}
    return {"name": "data", "emptyDir": {"sizeLimit": size}}


def never_deleted(manifest: dict[str, Any]) -> dict[str, Any]:
    """The object, marked so that it stays when its add-on is switched off."""
    manifest["metadata"].setdefault("annotations", {})[ADOPTED] = KEEP
    return manifest


def volume_claim(cluster: Cluster, name: str, inside: str, size: str | None) -> list[Manifest]:
    """The claim for a volume of an add-on; nothing without a size or a storage class."""
    spec = {"accessModes": ["ReadWriteOnce"], "storageClassName": cluster.storage.claimed}
    claim = {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": metadata(name, inside)}
    sized = {"spec": spec | {"resources": {"requests": {"storage": size}}}}
    return [claim | sized] if size and cluster.storage.claimed else []


def balanced(cluster: Cluster, allow_from: Sequence[str], *, is_closed: bool = False) -> Manifest:
    """The fields of a LoadBalancer Service that admits only these networks.

    By default it admits the hosts' network, or with `is_closed` only the hosts.
    """
    if allow_from:
        sources = list(allow_from)
    elif cluster.network.node_cidr and not is_closed:
        sources = [cluster.network.node_cidr]
    else:
        sources = [f"{host.node_address}/{128 if ':' in host.node_address else 32}" for host in cluster.all_hosts]
    # `Local` preserves the client's address, which is what the restriction checks.
    kind = {"type": "LoadBalancer", "allocateLoadBalancerNodePorts": False, "externalTrafficPolicy": "Local"}
    return kind | {"loadBalancerSourceRanges": sources}
