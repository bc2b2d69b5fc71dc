"""The packages of nodes by phase. The first apt call on a host installs those of later phases as well."""

from __future__ import annotations

from collections.abc import Mapping

from mlops_infra.model.cluster import Cluster
from mlops_infra.phases.host.distribution import time_service

__all__ = ["Globs", "containerd_packages", "kubernetes_packages", "later_packages"]

Globs = Mapping[str, str | None]


def containerd_packages(cluster: Cluster) -> Globs:
    return {"containerd.io": f"{cluster.versions.containerd}-*"}


def kubernetes_packages(cluster: Cluster) -> Globs:
    pinned = dict.fromkeys(("kubelet", "kubeadm", "kubectl"), f"{cluster.versions.kubernetes}-*")
    return {**pinned, "kubernetes-cni": None, "cri-tools": None}


def later_packages(cluster: Cluster, *, is_node: bool) -> Globs:
    """Packages to install together with the base packages. Not HAProxy: its limits must be set before it starts."""
    common: dict[str, str | None] = {}
    if cluster.host.time_sync not in ("auto", "none"):
        common[time_service(cluster.host.time_sync)[0]] = None
    if cluster.security.has_firewall:
        common["nftables"] = None
    if not is_node:
        return common
    return {**common, **containerd_packages(cluster), **kubernetes_packages(cluster)}
