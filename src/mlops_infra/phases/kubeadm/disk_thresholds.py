"""The kubelet's thresholds for the disks of one host.

kubeadm gives all nodes the same configuration, and writes it again in an upgrade. So these are in a drop-in file.
"""

from __future__ import annotations

import math
from dataclasses import dataclass, field
from typing import Any

from mlops_infra.core import Change, Command, Facts, Probe, Stat
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.eviction import IMAGE_DISK, POD_DISK, hard_threshold, is_usual, reserves_of
from mlops_infra.phases.host.kubelet_flags import drop_in_folder, kubelet_root
from mlops_infra.phases.host.running_node import restart_kubelet
from mlops_infra.phases.preflight.file_systems import disks_script, parse_disks
from mlops_infra.phases.preflight.used_hosts import containerd_root
from mlops_infra.render import to_yaml
from mlops_infra.resources import File

__all__ = ["DiskThresholds", "disk_settings"]

_HIGH = "imageGCHighThresholdPercent"
_LOW = "imageGCLowThresholdPercent"
_TRANSITION = "evictionPressureTransitionPeriod"
_STEP = 128
"""Thresholds are multiples of so many MiB, so that a size which varies a little restarts no kubelet."""


@dataclass(frozen=True, slots=True)
class DiskThresholds:
    """The drop-in file fits the sizes of the host's disks. While one cannot be measured, an existing file stays."""

    cluster: Cluster = field(repr=False, hash=False)

    title = "the kubelet's thresholds for disks"

    @property
    def id(self) -> str:
        return self._file("").id

    @property
    def files(self) -> tuple[File, ...]:
        return (self._file(""),)

    def probes(self) -> frozenset[Probe[Any]]:
        return self._file("").probes() | {self._disks}

    def diff(self, facts: Facts) -> Change | None:
        answer = facts.value(self._disks)
        disks = parse_disks(answer.stdout if answer else "")
        sizes = {signal: disk.size for signal, path in self._paths.items() if (disk := disks.get(path)) and disk.size}
        file = self._file(f"# Written by mlops-infra.\n{to_yaml(disk_settings(self.cluster, sizes))}")
        if len(sizes) < len(self._paths) and facts.value(Stat(file.path)) is not None:
            return None
        return file.diff(facts)

    @property
    def _paths(self) -> dict[str, str]:
        return {POD_DISK: kubelet_root(self.cluster), IMAGE_DISK: containerd_root(self.cluster)}

    @property
    def _disks(self) -> Command:
        return Command("kubelet-disks", disks_script(self._paths.values()), timeout=15)

    def _file(self, content: str) -> File:
        return File(f"{drop_in_folder(self.cluster)}/00-mlops-infra.conf", content, notifies=(restart_kubelet(),))


def disk_settings(cluster: Cluster, sizes: dict[str, int]) -> dict[str, Any]:
    """Returns the KubeletConfiguration for disks with these bytes, by signal. It has nothing that somebody has chosen.

    A small disk gets bytes too: a share would overtake the other reserves when the disk is enlarged.
    """
    settings: dict[str, Any] = {"apiVersion": "kubelet.config.k8s.io/v1beta1", "kind": "KubeletConfiguration"}
    for signal, size in sizes.items():
        if is_usual(cluster, signal):
            steps = max(hard_threshold(cluster, signal, size) // (_STEP * 2**20), 1)
            settings.setdefault("evictionHard", {})[signal] = f"{steps * _STEP}Mi"
    if IMAGE_DISK in sizes and _has_usual_image_collection(cluster):
        settings |= _image_collection(cluster, sizes[IMAGE_DISK])
    if _TRANSITION not in cluster.kubelet.config:
        # By default a node refuses pods for five more minutes after it has room again.
        settings[_TRANSITION] = "10s"
    return settings


def _has_usual_image_collection(cluster: Cluster) -> bool:
    """Whether cluster.yaml has no percentages for it, or 70 and 60, which a generated file may have."""
    if any(flag.startswith("image-gc-") for flag in cluster.kubelet.extra_args):
        return False
    return (cluster.kubelet.config.get(_HIGH), cluster.kubelet.config.get(_LOW)) in ((None, None), (70, 60))


def _image_collection(cluster: Cluster, size: int) -> dict[str, int]:
    """The kubelet takes only whole percentages of used space for these."""
    reserves = reserves_of(cluster, size)

    def used_percent(free: int) -> int:
        return math.floor(round(100 - 100 * free / size, 3))

    high = min(max(used_percent(reserves.warning), 1), 99)
    low = min(max(used_percent(reserves.warning + reserves.part(0.1)), 0), high - 1)
    return {_HIGH: high, _LOW: low}
