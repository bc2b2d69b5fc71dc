"""Compares kubeadm's configuration in the cluster with cluster.yaml, and reports what `up` cannot change.

It changes the rest: see `node_settings` and `shared_settings`.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any

from mlops_infra.core import ApiObject, Facts, bracketed
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.hosts import MASTER_PORT
from mlops_infra.phases.kubeadm.comparison import differences, document_in, text_of
from mlops_infra.phases.kubeadm.config import cluster_configuration
from mlops_infra.phases.preflight.finding import PreflightFinding, Severity

__all__ = ["CLUSTER_CONFIGURATION", "changeable", "cluster_version", "drift", "read_configuration"]

CLUSTER_CONFIGURATION = ApiObject("v1", "ConfigMap", "kubeadm-config", "kube-system")

_FIXED = "it cannot be changed in a running cluster: restore the old value, or create a new cluster"
_REMEDIES: Mapping[str, tuple[Severity, str]] = {
    # Where cluster.yaml names a newer version, only the pending upgrade is reported.
    "kubernetesVersion": (
        "refuse",
        "if this file is old: `mlops-infra config pull`. If an upgrade was interrupted, or made by hand: "
        "`mlops-infra upgrade apply` finishes it",
    ),
    "networking": ("refuse", _FIXED),
    "controlPlaneEndpoint": ("refuse", _FIXED),
    "clusterName": ("warn", _FIXED),
}
"""By keys of ClusterConfiguration."""


def drift(cluster: Cluster, api: Facts) -> tuple[PreflightFinding, ...]:
    """What differs and stays so; nothing where no API server responded."""
    there = read_configuration(api)
    if there is None:
        return ()
    found, ours = list[PreflightFinding](), cluster_configuration(cluster)
    for key, (severity, remedy) in _REMEDIES.items():
        found += [
            PreflightFinding(
                "",
                severity,
                f"{path} is {text_of(old)} in the cluster, {text_of(new)} in cluster.yaml",
                "cluster.yaml was changed after the cluster was created, or the cluster was changed by hand",
                remedy,
            )
            for path, old, new in differences({key: ours[key]}, _in_effect(cluster, there))
        ]
    return tuple(found)


def _in_effect(cluster: Cluster, there: Mapping[str, Any]) -> dict[str, Any]:
    """With what kubeadm leaves out: an endpoint that is the only master, the default port, and a pod network that only
    the CNI knows."""
    endpoint = there.get("controlPlaneEndpoint") or bracketed(cluster.hosts.masters[0].node_address)
    if not re.search(r":\d+$", endpoint):
        endpoint = f"{endpoint}:{MASTER_PORT}"
    networking = dict(there.get("networking") or {})
    if cluster.network.cni == "none" and not networking.get("podSubnet"):
        networking["podSubnet"] = cluster.network.pod_cidr
    return {**there, "controlPlaneEndpoint": endpoint, "networking": networking}


def changeable(configuration: Mapping[str, Any]) -> dict[str, Any]:
    """A ClusterConfiguration without what a running cluster keeps."""
    return {key: value for key, value in configuration.items() if key not in _REMEDIES}


def read_configuration(api: Facts) -> Mapping[str, Any] | None:
    """kubeadm's ClusterConfiguration in the cluster; None where it could not be read."""
    text = (api.value(CLUSTER_CONFIGURATION) or {}).get("data", {}).get("ClusterConfiguration")
    return document_in(text) if text else None


def cluster_version(api: Facts) -> str:
    """The version in kubeadm's configuration, without a v; empty where it could not be read.

    The first step of an upgrade writes the new one.
    """
    return str((read_configuration(api) or {}).get("kubernetesVersion", "")).removeprefix("v")
