"""Short constructors of Kubernetes objects for tests."""

from collections.abc import Mapping, Sequence
from typing import Any

from mlops_infra.phases.addon.objects import Manifest, labels, metadata


def deployment(
    name: str, inside: str, pod: Manifest, *, replicas: int = 1, notes: Mapping[str, str] | None = None, **spec: Any
) -> Manifest:
    """`notes`: annotations of its pods. When they change, the pods are replaced."""
    return _workload("Deployment", name, inside, pod, {"replicas": replicas, **spec}, notes=notes)


def daemon_set(name: str, inside: str, pod: Manifest, *, notes: Mapping[str, str] | None = None) -> Manifest:
    # Half of the pods at once: users are not served by them.
    update = {"type": "RollingUpdate", "rollingUpdate": {"maxUnavailable": "50%"}}
    return _workload("DaemonSet", name, inside, pod, {"updateStrategy": update}, notes=notes)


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
