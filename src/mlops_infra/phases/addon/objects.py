"""Short constructors for objects of the Kubernetes API."""

from __future__ import annotations

import base64
import hashlib
from collections.abc import Mapping, Sequence
from typing import Any

__all__ = [
    "NAME_LABEL",
    "NOBODY",
    "account",
    "budget",
    "cluster_role",
    "cluster_role_binding",
    "config_map",
    "config_maps",
    "container",
    "daemon_set",
    "deployment",
    "digest",
    "from_secret",
    "labels",
    "metadata",
    "namespace",
    "pod_security",
    "port",
    "role_binding",
    "rule",
    "secret",
    "service",
    "stateful_set",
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


def account(name: str, inside: str) -> Manifest:
    return {"apiVersion": "v1", "kind": "ServiceAccount", "metadata": metadata(name, inside, labels=labels(name))}


def rule(groups: str, resources: str, verbs: str = "get list watch") -> Manifest:
    """Arguments are separated by spaces; `core` stands for the API group with an empty name."""
    return {
        "apiGroups": ["" if group == "core" else group for group in groups.split()],
        "resources": resources.split(),
        "verbs": verbs.split(),
    }


def cluster_role(name: str, rules: Sequence[Manifest], **more: Any) -> Manifest:
    return {
        "apiVersion": f"{_RBAC}/v1", "kind": "ClusterRole", "metadata": metadata(name, **more), "rules": list(rules)
    }  # fmt: skip


def cluster_role_binding(name: str, role: str, inside: str, who: str) -> Manifest:
    """Binds the ClusterRole `role` to the service account `who` in the namespace `inside`."""
    return {
        "apiVersion": f"{_RBAC}/v1",
        "kind": "ClusterRoleBinding",
        "metadata": metadata(name),
        "roleRef": {"apiGroup": _RBAC, "kind": "ClusterRole", "name": role},
        "subjects": [{"kind": "ServiceAccount", "name": who, "namespace": inside}],
    }


def role_binding(name: str, kind: str, role: str, inside: str, who: str) -> Manifest:
    """Binds a Role or ClusterRole (`kind`) in the namespace `inside` only."""
    return {
        "apiVersion": f"{_RBAC}/v1",
        "kind": "RoleBinding",
        "metadata": metadata(name, inside),
        "roleRef": {"apiGroup": _RBAC, "kind": kind, "name": role},
        "subjects": [{"kind": "ServiceAccount", "name": who, "namespace": inside}],
    }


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


def secret(name: str, inside: str, files: Mapping[str, str]) -> Manifest:
    data = {key: base64.b64encode(text.encode()).decode() for key, text in files.items()}
    return {"apiVersion": "v1", "kind": "Secret", "metadata": metadata(name, inside), "type": "Opaque", "data": data}


def from_secret(variable: str, name: str, key: str) -> Manifest:
    """An environment variable with one value of a Secret."""
    return {"name": variable, "valueFrom": {"secretKeyRef": {"name": name, "key": key}}}


def port(name: str, number: int, target: str = "", **more: Any) -> Manifest:
    """A port of a Service. `target` is the container's port; by default the one with the same name."""
    return {"name": name, "port": number, "protocol": "TCP", "targetPort": target or name, **more}


def service(name: str, inside: str, selects: str, ports: Sequence[Manifest], **spec: Any) -> Manifest:
    return {
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": metadata(name, inside, labels=labels(selects)),
        "spec": {"selector": labels(selects), "ports": list(ports), **spec},
    }


def container(
    name: str,
    image: str,
    args: Sequence[str],
    *,
    ports: Mapping[str, int],
    cpu: str,
    memory: str,
    mounts: Mapping[str, str] | None = None,
    ready: tuple[str, str] | None = None,
    alive: tuple[str, str] | None = None,
    **more: Any,
) -> Manifest:
    """`cpu` and `memory` are requests. `mounts`: volumes by path. `ready`, `alive`: path and port of the probes.

    The root filesystem is read-only, and the process cannot gain privileges.
    """
    made: Manifest = {
        "name": name,
        "image": image,
        "imagePullPolicy": "IfNotPresent",
        "args": list(args),
        "ports": [{"name": n, "containerPort": p, "protocol": "TCP"} for n, p in ports.items()],
        "resources": {"requests": {"cpu": cpu, "memory": memory}},
        "securityContext": {
            "allowPrivilegeEscalation": False,
            "readOnlyRootFilesystem": True,
            "capabilities": {"drop": ["ALL"]},
        },
        **more,
    }
    if mounts:
        made["volumeMounts"] = [{"name": volume, "mountPath": path} for path, volume in mounts.items()]
    if ready:
        made["readinessProbe"] = _http_probe(*ready, period=5)
    if alive:
        made["livenessProbe"] = {**_http_probe(*alive, period=15), "failureThreshold": 6}
    return made


def pod_security(user: int, *, owns_volumes: bool = False) -> Manifest:
    """The security context of a pod that runs as `user` with the runtime's default seccomp profile.

    `owns_volumes`: its volumes get its group, so that it can write to them.
    """
    group = {"runAsGroup": user, "fsGroup": user} if owns_volumes else {}
    return {"runAsNonRoot": True, "runAsUser": user, **group, "seccompProfile": {"type": "RuntimeDefault"}}


def deployment(
    name: str, inside: str, pod: Manifest, *, replicas: int = 1, notes: Mapping[str, str] | None = None, **spec: Any
) -> Manifest:
    """`notes`: annotations of its pods. When they change, the pods are replaced."""
    return _workload("Deployment", name, inside, pod, {"replicas": replicas, **spec}, notes=notes)


def daemon_set(name: str, inside: str, pod: Manifest, *, notes: Mapping[str, str] | None = None) -> Manifest:
    # Half of the pods at once: users are not served by them.
    update = {"type": "RollingUpdate", "rollingUpdate": {"maxUnavailable": "50%"}}
    return _workload("DaemonSet", name, inside, pod, {"updateStrategy": update}, notes=notes)


def stateful_set(
    name: str, inside: str, pod: Manifest, *, replicas: int, notes: Mapping[str, str] | None = None, **spec: Any
) -> Manifest:
    """Its pods start together."""
    spec |= {"replicas": replicas, "podManagementPolicy": "Parallel"}
    return _workload("StatefulSet", name, inside, pod, spec, notes=notes)


def budget(name: str, inside: str) -> Manifest:
    """Drains take one pod of the workload at a time."""
    spec = {"maxUnavailable": 1, "selector": {"matchLabels": labels(name)}}
    return {"apiVersion": "policy/v1", "kind": "PodDisruptionBudget", "metadata": metadata(name, inside), "spec": spec}


def digest(*texts: str) -> str:
    """A short hash that changes with the texts. Not for secrets."""
    return hashlib.sha256("\0".join(texts).encode()).hexdigest()[:16]


def _workload(
    kind: str, name: str, inside: str, pod: Manifest, spec: Manifest, *, notes: Mapping[str, str] | None
) -> Manifest:
    inner = {"labels": labels(name), **({"annotations": dict(notes)} if notes else {})}
    return {
        "apiVersion": "apps/v1",
        "kind": kind,
        "metadata": metadata(name, inside, labels=labels(name)),
        "spec": {"selector": {"matchLabels": labels(name)}, "template": {"metadata": inner, "spec": pod}, **spec},
    }


def _http_probe(path: str, port_name: str, *, period: int) -> Manifest:
    scheme = "HTTPS" if port_name == "https" else "HTTP"
    target = {"path": path, "port": port_name, "scheme": scheme}
    return {"httpGet": target, "periodSeconds": period, "timeoutSeconds": 3}
