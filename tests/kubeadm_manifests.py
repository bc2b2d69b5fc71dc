"""Manifests of the control plane in the layout that kubeadm writes, with few of its flags."""

from __future__ import annotations

__all__ = ["manifest"]


def manifest(component: str, *flags: str, mounts: tuple[tuple[str, str], ...] = ()) -> str:
    """`mounts`: further read-only ones, as the path on the master and the path in the pod."""
    own = {"etcd": "/var/lib/etcd", "kube-scheduler": "/etc/kubernetes/scheduler.conf"}.get(component, "/etc/ssl/certs")
    volumes = tuple(enumerate(((own, own), *mounts)))
    lines = [
        "apiVersion: v1", "kind: Pod", "metadata:", f"  name: {component}", "spec:", "  containers:", "  - command:",
        f"    - {component}", *(f"    - --{flag}" for flag in flags),
        f"    image: registry.k8s.io/{component}:v1.31.4", f"    name: {component}", "    volumeMounts:",
        *(f"    - mountPath: {inside}\n      name: v{n}\n      readOnly: true" for n, (_, inside) in volumes),
        "  hostNetwork: true", "  volumes:",
        *(f"  - hostPath:\n      path: {path}\n    name: v{n}" for n, (path, _) in volumes), "status: {}",
    ]  # fmt: skip
    return "\n".join(lines) + "\n"
