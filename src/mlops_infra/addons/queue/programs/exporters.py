"""Reads the figures of the GPUs from the exporter on each node."""

import time
from collections.abc import Collection, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace

from mlops_infra.common.json_types import Json
from mlops_infra.kube.cards import Card, NodeMetrics, cards_of, read_metrics
from mlops_infra.kube.objects import Object
from mlops_infra.pod.common.web import RequestError, address, request

PERIOD = 15
"""The seconds after which a node has new figures."""
_LAG = 3 * PERIOD
"""For so long the figures of a free GPU can still be those of its last pod."""


def _metrics_of(node: Object) -> NodeMetrics:
    """Returns no GPUs if the node does not answer. They then count as not measured."""
    host = next((one["address"] for one in node.status.get("addresses", ()) if one["type"] == "InternalIP"), "")
    if not host:
        return read_metrics("")
    try:
        page = request("GET", f"http://{address(host, 9100)}/metrics?collect[]=textfile", timeout=2)
    except RequestError:
        return read_metrics("")
    return read_metrics(page.decode())


class Exporters:
    """The latest metrics of the nodes with GPUs. Without monitoring there are none."""

    def __init__(self, settings: Json) -> None:
        self.settings = settings
        self.metrics: dict[str, NodeMetrics] = {}
        self._read_at = float("-inf")
        self._held_at: dict[tuple[str, int | None], float] = {}

    def refresh(self, nodes: Sequence[Object]) -> None:
        now = time.monotonic()
        if not self.settings["is_monitored"] or now - self._read_at < PERIOD:
            return
        self._read_at = now
        asked = [node for node in nodes if any(key.startswith("nvidia.com/") for key in node.status["allocatable"])]
        with ThreadPoolExecutor(16) as pool:
            self.metrics = dict(zip((node.name for node in asked), pool.map(_metrics_of, asked), strict=True))

    def cards(self, nodes: Sequence[Object], pods: Sequence[Object], borrowers: Collection[str]) -> list[Card]:
        """Returns the GPUs as every team may know them. `borrowers` are the UIDs of pods."""
        now = time.monotonic()
        cards = cards_of(nodes, pods, self.metrics, self.settings["slices"], time.time())
        for card in cards:
            card.holders = [
                replace(holder, id="", endpoint="", is_borrowed=holder.pod in borrowers) for holder in card.holders
            ]
            key = (card.node, card.index)
            if card.holders or key not in self._held_at:
                self._held_at[key] = now
            if now - self._held_at[key] < _LAG:
                card.is_busy_outside = False
        return cards
