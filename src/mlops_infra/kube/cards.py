"""Each GPU of the platform, with its holders and its load. Kueue's sidecar runs this too."""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field

from mlops_infra.kube.fit import requests_of
from mlops_infra.kube.guarantees import person_of
from mlops_infra.kube.objects import Object, quantity
from mlops_infra.pod.contract.endpoints import ENDPOINT
from mlops_infra.pod.contract.jobs import ID
from mlops_infra.pod.contract.load import GpuLoad, load_of

__all__ = ["Card", "Holder", "NodeMetrics", "cards_of", "holder_of", "read_metrics"]

_WHOLE = "nvidia.com/gpu"
_SHARED = "nvidia.com/gpu.shared"
_MEMORY_OF_A_DISPLAY = 2**30
"""The driver and a desktop take less than this on a GPU that does no work."""


@dataclass(frozen=True, slots=True)
class Holder:
    """A pod with a GPU. `id` is that of its run, and `endpoint` the name of its endpoint, if it has either.

    These two are for its own namespace. Everybody may know the others, and `pod` is its UID.
    """

    team: str
    person: str
    id: str = ""
    endpoint: str = ""
    is_endpoint: bool = False
    pod: str = ""
    is_borrowed: bool = False
    """Whether its GPUs are beyond its team's guarantee, so that it can be preempted."""


@dataclass(slots=True)
class Card:
    """One GPU. `load` is between 0 and 1, the memory is in bytes, and None is a figure that is not measured.

    `index` is the number that nvidia-smi shows on the node, and None where only the number of GPUs is known.
    """

    node: str
    index: int | None
    name: str
    is_in_service: bool
    is_shared: bool
    load: float | None = None
    memory_used: int | None = None
    memory_total: int | None = None
    holders: list[Holder] = field(default_factory=list)
    is_busy_outside: bool = False
    """Whether it works, or has much memory in use, although no pod has it."""


@dataclass(frozen=True, slots=True)
class NodeMetrics:
    """What a node's exporter reports: the figures of each GPU by its index, and the index and pod UID of each use."""

    gpus: Mapping[int, GpuLoad]
    allocations: Sequence[tuple[int, str]]


def read_metrics(text: str) -> NodeMetrics:
    """Parses the metrics that the add-on `gpu` writes on each host."""
    figures = defaultdict[int, dict[str, float]](dict)
    for name, index, value in re.findall(r'(?m)^gpu_(\w+)\{gpu="(\d+)"\} ([\d.e+-]+)$', text):
        figures[int(index)][name] = float(value)
    gpus = {}
    for index, found in sorted(figures.items()):
        used, total = (found.get(f"memory_{name}_bytes") for name in ("used", "total"))
        gpus[index] = GpuLoad("", found.get("utilization_ratio"), _whole(used), _whole(total))
    uses = re.findall(r'(?m)^gpu_allocation_info\{gpu="(\d+)",uid="([\w-]+)"\}', text)
    return NodeMetrics(gpus, [(int(index), uid) for index, uid in uses])


def _whole(value: float | None) -> int | None:
    return None if value is None else int(value)


def cards_of(
    nodes: Iterable[Object],
    pods: Iterable[Object],
    metrics: Mapping[str, NodeMetrics],
    slices: Mapping[str, int],
    now: float,
) -> list[Card]:
    """Returns the GPUs of these nodes. `pods` are those that have not ended.

    `metrics` and `slices`, the number of time slices of a GPU, are by node. Without both, each slice counts as a GPU.
    """
    on_node = defaultdict[str, list[Object]](list)
    for pod in pods:
        if _gpus_of(pod):
            on_node[pod.spec.get("nodeName", "")].append(pod)
    cards = []
    for node in sorted(nodes, key=lambda node: node.name):
        if node.name in metrics and metrics[node.name].gpus:
            cards += _measured_cards(node, on_node[node.name], metrics[node.name])
        else:
            cards += _counted_cards(node, on_node[node.name], slices.get(node.name, 1), now)
    return cards


def _gpus_of(pod: Object) -> int:
    asked = requests_of(pod)
    return int(asked.get(_WHOLE, 0) + asked.get(_SHARED, 0))


def _capacity(node: Object, resource: str) -> int:
    return int(quantity(node.status.get("capacity", {}).get(resource, 0)))


def _new_card(node: Object, index: int | None) -> Card:
    memory = node.labels.get("nvidia.com/gpu.memory", "")
    return Card(
        node=node.name,
        index=index,
        name=node.labels.get("nvidia.com/gpu.product", ""),
        is_in_service=node.is_ready and not node.spec.get("unschedulable"),
        is_shared=bool(_capacity(node, _SHARED)),
        memory_total=int(memory) * 2**20 if memory.isdigit() else None,
    )


def holder_of(pod: Object) -> Holder:
    endpoint = pod.labels.get(ENDPOINT, "")
    person = "" if endpoint else person_of(pod)
    return Holder(pod.namespace, person, pod.labels.get(ID, ""), endpoint, bool(endpoint), pod.metadata["uid"])


def _show(card: Card, figures: GpuLoad) -> None:
    card.load = figures.load
    card.memory_used = figures.memory_used
    card.memory_total = figures.memory_total or card.memory_total


def _measured_cards(node: Object, pods: Sequence[Object], metrics: NodeMetrics) -> list[Card]:
    cards = {index: _new_card(node, index) for index in metrics.gpus}
    for index, card in cards.items():
        _show(card, metrics.gpus[index])
    by_uid = {pod.metadata["uid"]: pod for pod in pods}
    unplaced = dict(by_uid)
    for index, uid in metrics.allocations:
        # The kubelet forgets an ended pod only when it gives out the next GPU.
        if uid in by_uid and index in cards:
            cards[index].holders.append(holder_of(by_uid[uid]))
            unplaced.pop(uid, None)
    # The metrics are up to 15 s old. Until they name a new pod's GPUs, it has some that look free.
    for pod in unplaced.values():
        _assign(pod, list(cards.values()))
    for card in cards.values():
        is_used = bool(card.load) or (card.memory_used or 0) > _MEMORY_OF_A_DISPLAY
        card.is_busy_outside = is_used and not card.holders
    return list(cards.values())


def _counted_cards(node: Object, pods: Sequence[Object], slices: int, now: float) -> list[Card]:
    """Returns the GPUs of a node without metrics. Only the runs on it report figures."""
    count = _capacity(node, _WHOLE) + _capacity(node, _SHARED) // slices
    cards = [_new_card(node, None) for _ in range(count)]
    for pod in sorted(pods, key=lambda pod: pod.metadata["creationTimestamp"]):
        load = load_of(pod.annotations, now)
        for card, figures in zip(_assign(pod, cards), load.gpus if load else (), strict=False):
            _show(card, figures)
    return cards


def _assign(pod: Object, cards: Sequence[Card]) -> list[Card]:
    """Makes a pod the holder of as many cards as it has asked for, and returns those."""
    possible = [card for card in cards if card.is_shared or not card.holders]
    chosen = sorted(possible, key=lambda card: len(card.holders))[: _gpus_of(pod)]
    for card in chosen:
        card.holders.append(holder_of(pod))
    return chosen
