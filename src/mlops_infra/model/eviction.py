"""The thresholds at which the kubelets evict pods, and which of them the administrator has chosen."""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import astuple

from mlops_infra.kube.objects import quantity
from mlops_infra.model.checks.kubelet import DEFAULT_EVICTION
from mlops_infra.model.cluster import Cluster
from mlops_infra.pod.contract.reserves import CHOSEN, EVICTION, LARGEST, MARGIN, UPLOADS, Reserves, Threshold

__all__ = [
    "IMAGE_DISK",
    "POD_DISK",
    "disk_threshold",
    "hard_threshold",
    "is_usual",
    "reserve_in_shell",
    "reserve_variables",
    "reserves_of",
]

POD_DISK = "nodefs.available"
IMAGE_DISK = "imagefs.available"


def is_usual(cluster: Cluster, signal: str) -> bool:
    """Whether the hard threshold of a disk is the kubelet's default, which is ours too. `up` limits it in bytes.

    It can do that neither for a flag, which overrides all files, nor on an adopted cluster.
    """
    if cluster.is_adopted or cluster.kubelet.extra_args.get("eviction-hard"):
        return False
    return _hard_thresholds(cluster).get(signal) == DEFAULT_EVICTION[signal]


def hard_threshold(cluster: Cluster, signal: str, capacity: int) -> int:
    """Returns the bytes of a memory or a disk below which the kubelet evicts pods at once."""
    threshold = _parse(_hard_thresholds(cluster).get(signal, "0"))
    if signal in (POD_DISK, IMAGE_DISK) and is_usual(cluster, signal):
        capacity = min(capacity, LARGEST)
    return _bytes_of(threshold, capacity)


def disk_threshold(cluster: Cluster, signal: str, capacity: int) -> int:
    """Like `hard_threshold`, but a soft threshold counts too: a disk stays full for longer than its grace period."""
    soft = _parse(_soft_thresholds(cluster).get(signal, "0"))
    return max(hard_threshold(cluster, signal, capacity), _bytes_of(soft, capacity))


def reserves_of(cluster: Cluster, total: int) -> Reserves:
    """Returns the reserves of a disk with this many bytes."""
    return Reserves(total, _chosen(cluster))


def reserve_variables(cluster: Cluster) -> dict[str, str]:
    """Returns the variables that a pod needs for `Reserves.in_pod`."""
    chosen = _chosen(cluster)
    if chosen == Threshold():
        return {}
    return {CHOSEN: json.dumps(astuple(chosen))}


def reserve_in_shell(cluster: Cluster, total: str) -> str:
    """Returns `Reserves.uploads` as the inside of a shell's `$((…))`. The variable `total` has the disk's bytes."""
    chosen = _chosen(cluster)
    counted = f"({total} < {LARGEST} ? {total} : {LARGEST})"
    eviction = f"{counted} * {round(EVICTION * 100)} / 100"
    for other in (f"{total} * {round(chosen.share * 10000)} / 10000", str(chosen.size)):
        eviction = f"({eviction} > {other} ? {eviction} : {other})"
    return f"{eviction} + {counted} * {round(UPLOADS * 100)} / 100 + {MARGIN}"


def _chosen(cluster: Cluster) -> Threshold:
    """Returns the highest of the disks' thresholds that `up` leaves as they are."""
    texts = []
    for signal in (POD_DISK, IMAGE_DISK):
        texts.append(_soft_thresholds(cluster).get(signal, "0"))
        if not is_usual(cluster, signal):
            texts.append(_hard_thresholds(cluster).get(signal, "0"))
    thresholds = [_parse(text) for text in texts]
    return Threshold(max(one.share for one in thresholds), max(one.size for one in thresholds))


def _hard_thresholds(cluster: Cluster) -> Mapping[str, object]:
    thresholds = _declared(cluster, "evictionHard", "eviction-hard")
    if thresholds is None:
        return DEFAULT_EVICTION
    if cluster.kubelet.config.get("mergeDefaultEvictionSettings"):
        return {**DEFAULT_EVICTION, **thresholds}
    return thresholds


def _soft_thresholds(cluster: Cluster) -> Mapping[str, object]:
    return _declared(cluster, "evictionSoft", "eviction-soft") or {}


def _declared(cluster: Cluster, key: str, flag: str) -> Mapping[str, object] | None:
    if text := cluster.kubelet.extra_args.get(flag):
        return dict(one.strip().partition("<")[::2] for one in text.split(","))
    thresholds = cluster.kubelet.config.get(key)
    return thresholds if isinstance(thresholds, Mapping) else None


def _parse(value: object) -> Threshold:
    text = str(value)
    if text == "100%":  # This switches the threshold off.
        return Threshold()
    if text.endswith("%"):
        return Threshold(share=float(quantity(text.removesuffix("%")) / 100))
    return Threshold(size=int(quantity(text)))


def _bytes_of(threshold: Threshold, capacity: int) -> int:
    return max(round(capacity * threshold.share), threshold.size)
