"""Frees the pods of `mlops` on lost nodes. Each node keeper does this, so it does not matter which node is lost."""

from __future__ import annotations

import random
from collections.abc import Callable, Collection, Sequence

from mlops_infra.pod.common.api import Api, conditions
from mlops_infra.pod.common.lost_pods import free_lost_pods
from mlops_infra.pod.common.web import RequestError

_PAUSE_OF_A_SINGLE_NODE = 30


class LostNodes:
    """`apis` has a client for each namespace, and a pod of `mlops` has one of the `labels`.

    Other pods stay: the node may only be cut off, and a StatefulSet must not get a second pod of the same name.
    """

    def __init__(self, cluster: Api, apis: Sequence[Api], labels: Collection[str], say: Callable[[str], None]) -> None:
        self._cluster = cluster
        self._apis = apis
        self._labels = set(labels)
        self._say = say
        self._node_count = 2

    def free_pods(self) -> None:
        """Raises RequestError, after it has tried all namespaces."""
        nodes = self._cluster.items("/api/v1/nodes")
        self._node_count = len(nodes)
        lost = [node["metadata"]["name"] for node in nodes if "Ready" not in conditions(node)]
        failures = []
        for api in self._apis:
            try:
                for node in lost:
                    self._free_pods_on(node, api)
            except RequestError as error:
                failures.append(error)
        if failures:
            raise failures[0]

    def pause(self) -> float:
        """Returns the seconds until the next look."""
        if self._node_count == 1:
            return _PAUSE_OF_A_SINGLE_NODE
        # So all keepers together look about twice a second, however many they are.
        return random.SystemRandom().uniform(1, self._node_count)

    def _free_pods_on(self, node: str, api: Api) -> None:
        pods = api("GET", "pods", fieldSelector=f"spec.nodeName={node}")["items"]
        ours = [pod for pod in pods if self._labels.intersection(pod["metadata"].get("labels", ()))]
        for name in free_lost_pods(api, ours):
            self._say(f"{api.namespace}: removed the pod {name}, because {node} is lost")
