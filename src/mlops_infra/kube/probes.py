"""The queries for nodes, pods and their workloads. They are apart from these, so that `mlops` loads no engine types."""

from __future__ import annotations

from mlops_infra.core import ApiList, Facts
from mlops_infra.kube.node import Node
from mlops_infra.kube.pod import Pod

NODES = ApiList("nodes", api_version="v1")
PODS = ApiList("pods", api_version="v1")
BUDGETS = ApiList("poddisruptionbudgets", api_version="policy/v1")
WORKLOADS = {kind: ApiList(f"{kind.lower()}s", api_version="apps/v1") for kind in ("Deployment", "StatefulSet")}


def nodes_in(api: Facts) -> dict[str, Node]:
    """The answer to NODES, by name; empty if the API did not respond."""
    return {node.name: node for node in map(Node, api.value(NODES) or ())}


def pods_in(api: Facts) -> list[Pod]:
    """Returns the pods in the answer to PODS that have not ended."""
    return [pod for pod in map(Pod, api.value(PODS) or ()) if not pod.has_ended]
