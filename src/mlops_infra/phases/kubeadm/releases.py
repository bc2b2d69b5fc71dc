"""Settings that depend on the Kubernetes release: sandbox image and feature gates of a new cluster."""

from __future__ import annotations

from mlops_infra.model.releases.data import releases

__all__ = ["NO_CGROUP_V1", "creation_feature_gates", "minor_of", "pause_image", "removed_feature_gates"]

NO_CGROUP_V1 = 35
"""The minor from which a kubelet refuses cgroup v1 by default (kubernetes#134298)."""

# `kubeadm config images list` of each minor; containerd's built-in default is an older one (1.7.27: 3.8).
_PAUSE = {30: "3.9", 31: "3.10", 32: "3.10", 33: "3.10", 34: "3.10.1", 35: "3.10.1", 36: "3.10.2", 37: "3.10.2"}


def minor_of(version: str) -> int:
    """31 for `1.31.4`."""
    return int(version.split(".")[1])


def pause_image(kubernetes: str) -> str:
    """The sandbox image that kubeadm of this version expects."""
    minor = minor_of(kubernetes)
    tag = _PAUSE.get(minor) or _PAUSE[max(_PAUSE) if minor > max(_PAUSE) else min(_PAUSE)]
    return f"registry.k8s.io/pause:{tag}"


def creation_feature_gates(kubernetes: str) -> dict[str, bool]:
    """kubeadm's feature gates for a new cluster.

    ControlPlaneKubeletLocalMode: kubelets of masters use their own API server. Without it an upgraded kubelet may reach
    an older API server through the load balancer, and starts no pods. Off by default in 1.31 and 1.32, on in 1.33,
    removed in 1.36, where kubeadm refuses it. Sources: kubernetes#127316, kubernetes-sigs/kind#4209.
    """
    return {"ControlPlaneKubeletLocalMode": True} if minor_of(kubernetes) in (31, 32) else {}


def removed_feature_gates(kubernetes: str) -> tuple[str, ...]:
    """kubeadm's feature gates of other releases, which kubeadm of this version refuses."""
    known = releases().kubeadm_gates
    there = known.get(f"1.{minor_of(kubernetes)}", known[max(known)])
    return tuple(dict.fromkeys(gate for gates in known.values() for gate in gates if gate not in there))
