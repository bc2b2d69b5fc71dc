"""Where the pods of add-ons run, and how soon they leave a dead node."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from mlops_infra.model.cluster import Cluster
from mlops_infra.phases.addon.objects import NAME_LABEL

__all__ = ["EVICT_EARLY", "LEASE_SECONDS", "RENEW_SECONDS", "away_from", "evict_early", "on_masters", "spread"]

LEASE_SECONDS, RENEW_SECONDS = 60, 50
"""For the leader election of operators. With upstream's 15 s and 10 s, the leader exits whenever the API server is
silent for 10 s, as in the failover of a master, and its webhooks refuse all requests until it has started again."""
EVICT_EARLY = [
    {"key": f"node.kubernetes.io/{state}", "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 30}
    for state in ("not-ready", "unreachable")
]
"""Tolerations with which pods leave a dead node after 30 s instead of five minutes."""


def evict_early(pod: dict[str, Any]) -> None:
    pod["tolerations"] = [*pod.get("tolerations", ()), *EVICT_EARLY]


def away_from(*workloads: list[str]) -> dict[str, Any]:
    """An affinity for nodes without the pods of the first workloads and, with less weight, of the second."""
    terms = [
        {"weight": weight, "podAffinityTerm": {"topologyKey": "kubernetes.io/hostname", "labelSelector": selector}}
        for weight, names in zip((100, 50), workloads, strict=False)
        for selector in [{"matchExpressions": [{"key": NAME_LABEL, "operator": "In", "values": names}]}]
    ]
    return {"podAntiAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": terms}}


def spread(pod: dict[str, Any], selected: Mapping[str, str]) -> None:
    """The pods with these labels are on different nodes where that is possible, and leave a dead one early."""
    rule = {
        "maxSkew": 1,
        "topologyKey": "kubernetes.io/hostname",
        "whenUnsatisfiable": "ScheduleAnyway",
        "labelSelector": {"matchLabels": dict(selected)},
        "matchLabelKeys": ["pod-template-hash"],
    }
    pod["topologySpreadConstraints"] = [rule]
    evict_early(pod)


def on_masters(cluster: Cluster, workload: dict[str, Any], replicas: int = 2) -> None:
    """For the Deployment of an operator, which has to act when a worker dies: at most one replica a master."""
    pod = workload["spec"]["template"]["spec"]
    workload["spec"]["replicas"] = min(replicas, len(cluster.hosts.masters))
    masters = {"key": "node-role.kubernetes.io/control-plane", "operator": "Exists"}
    preferred = [{"weight": 100, "preference": {"matchExpressions": [masters]}}]
    pod["affinity"] = {"nodeAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": preferred}}
    pod["tolerations"] = [masters]
    pod["priorityClassName"] = "system-cluster-critical"
    spread(pod, workload["spec"]["selector"]["matchLabels"])
