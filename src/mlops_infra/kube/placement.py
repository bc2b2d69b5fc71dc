"""Where evicted pods can run: an estimate of what the scheduler will decide.

It knows node selectors, required node affinity, taints, required anti-affinity between pods of a node, and requests. It
does not know preemption, spread constraints and host ports.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Sequence
from enum import Enum

from mlops_infra.kube.fit import matches, required_affinity
from mlops_infra.kube.node import Node
from mlops_infra.kube.objects import quantity, selects
from mlops_infra.kube.pod import Pod

__all__ = ["Stranded", "stranded"]


class Stranded(Enum):
    """Why a pod cannot run on another node."""

    VOLUME = "their volumes are on its disk"
    SELECTOR = "no other node matches their node selector, affinity and tolerations"
    REPLICAS = "each other node has a replica, and they must not share one"
    ROOM = "no other node has room for their requests"


def stranded(evicted: Iterable[Pod], nodes: Sequence[Node], pods: Iterable[Pod]) -> dict[Pod, Stranded]:
    """Those of `evicted` that fit on none of `nodes`, where `pods` run."""
    there: dict[str, list[Pod]] = defaultdict(list)
    for pod in pods:
        there[pod.node].append(pod)
    found = {}
    for pod in sorted(evicted, key=lambda pod: pod.requests("memory"), reverse=True):
        matching = [node for node in nodes if matches(pod, node)]
        apart = [node for node in matching if not _repelled(pod, there[node.name])]
        fitting = [node for node in apart if _fits(pod, node, there[node.name])]
        if fitting:
            there[min(fitting, key=lambda node: len(there[node.name])).name].append(pod)
        else:
            found[pod] = Stranded.ROOM if apart else Stranded.REPLICAS if matching else Stranded.SELECTOR
    return found


def _repelled(pod: Pod, neighbours: Iterable[Pod]) -> bool:
    selectors = [term.get("labelSelector") for term in required_affinity(pod, "podAntiAffinity")]
    return any(
        selects(one, other.labels) for other in neighbours if other.namespace == pod.namespace for one in selectors
    )


def _fits(pod: Pod, node: Node, neighbours: Sequence[Pod]) -> bool:
    return all(
        sum(one.requests(name) for one in (pod, *neighbours)) <= quantity(node.allocatable.get(name, 0))
        for name in pod.requested
    )
