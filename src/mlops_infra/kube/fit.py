"""What a pod needs of a node. Kueue's sidecar runs this too, with only the standard library."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping
from decimal import Decimal
from typing import Any

from mlops_infra.kube.objects import Object, all_hold, quantity

__all__ = [
    "Amounts",
    "holds",
    "is_of_platform",
    "is_selected",
    "matches",
    "requests_of",
    "required_affinity",
    "reserved_nodes",
    "used_on_nodes",
]

_REQUIRED = "requiredDuringSchedulingIgnoredDuringExecution"


def matches(pod: Object, node: Object) -> bool:
    """Whether the pod's node selector, node affinity and tolerations allow the node."""
    terms: Any = required_affinity(pod, "nodeAffinity").get("nodeSelectorTerms") or ({},)
    taints = (taint for taint in node.spec.get("taints") or () if taint["effect"] != "PreferNoSchedule")
    return (
        (pod.spec.get("nodeSelector") or {}).items() <= node.labels.items()
        and is_selected(node, terms)
        and all(any(_tolerates(one, taint) for one in pod.spec.get("tolerations") or ()) for taint in taints)
    )


def is_selected(node: Object, terms: Iterable[Mapping[str, Any]]) -> bool:
    """Whether the node meets one of these node selector terms."""
    fields = {"metadata.name": node.name}
    return any(
        all_hold(term.get("matchExpressions") or (), node.labels) and all_hold(term.get("matchFields") or (), fields)
        for term in terms
    )


def _tolerates(toleration: Mapping[str, str], taint: Mapping[str, str]) -> bool:
    return all(toleration.get(key) in (None, "", taint[key]) for key in ("key", "effect")) and (
        toleration.get("operator") == "Exists" or toleration.get("value", "") == taint.get("value", "")
    )


def required_affinity(pod: Object, kind: str) -> Any:
    return ((pod.spec.get("affinity") or {}).get(kind) or {}).get(_REQUIRED) or {}


Amounts = Mapping[str, Decimal]


def requests_of(pod: Object) -> Amounts:
    """What a pod or a template requests. A limit without a request is a request."""

    def of(container: Mapping[str, Any]) -> Counter[str]:
        size = container.get("resources") or {}
        asked: dict[str, Any] = {**size.get("limits", {}), **size.get("requests", {})}
        return Counter({name: quantity(amount) for name, amount in asked.items()})

    first = pod.spec.get("initContainers") or ()
    sidecars = [one for one in first if one.get("restartPolicy") == "Always"]
    total: Any = sum(map(of, (*pod.spec["containers"], *sidecars)), Counter())
    for one in first:
        total |= of(one)
    return dict(total)


def reserved_nodes(workload: Object) -> Iterator[tuple[int, str]]:
    """The number of pods and the host name of each node in a Workload's topology assignment."""
    for pods in workload.status.get("admission", {}).get("podSetAssignments", ()):
        for part in pods.get("topologyAssignment", {}).get("slices", ()):
            level, counts = part["valuesPerLevel"][-1], part["podCounts"]
            names = level.get("individual") or {"roots": [level["universal"]]}
            for index, root in enumerate(names["roots"]):
                count = counts["individual"][index] if "individual" in counts else counts["universal"]
                yield count, names.get("prefix", "") + root + names.get("suffix", "")


def holds(workload: Object, condition: str) -> bool:
    return bool(workload.conditions.get(condition, {}).get("status") == "True")


def is_of_platform(pod: Object) -> bool:
    """Whether a pod holds its room for good: it belongs to a DaemonSet, or is critical and no Job."""
    if "deletionTimestamp" in pod.metadata or pod.spec.get("restartPolicy", "Always") != "Always":
        return False
    is_daemon = any(owner["kind"] == "DaemonSet" for owner in pod.metadata.get("ownerReferences", ()))
    return is_daemon or pod.spec.get("priorityClassName") in ("system-cluster-critical", "system-node-critical")


def used_on_nodes(pods: Iterable[Object]) -> dict[str, Amounts]:
    """The requests of the pods that have not ended, by node."""
    used: dict[str, Any] = defaultdict(Counter)
    for pod in pods:
        if pod.status.get("phase") not in ("Succeeded", "Failed") and pod.spec.get("nodeName"):
            used[pod.spec["nodeName"]].update({"pods": 1, **requests_of(pod)})
    return dict(used)
