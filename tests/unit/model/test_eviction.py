"""The reserves of a disk: their upper limit, their order, and the thresholds that an administrator has chosen."""

from __future__ import annotations

import subprocess

import pytest

from mlops_infra.addons.ml.programs.keeper import garage
from mlops_infra.model.eviction import (
    IMAGE_DISK,
    POD_DISK,
    disk_threshold,
    reserve_in_shell,
    reserve_variables,
    reserves_of,
)
from mlops_infra.pod.node_cache.pruning import Disk
from reference_platform import reference_cluster

GB = 10**9
SIZES = [size * GB for size in (10, 40, 100, 429, 430, 1000, 4000, 60_000)]
KUBELETS = [
    {},
    {"config": {"evictionHard": {"nodefs.available": "10%", "imagefs.available": "15%"}}},
    {"config": {"evictionHard": {"nodefs.available": "25%", "imagefs.available": "15%"}}},
    {"config": {"evictionHard": {"nodefs.available": "5%", "imagefs.available": "7.5%"}}},
    {"config": {"evictionHard": {"imagefs.available": "200Gi"}, "mergeDefaultEvictionSettings": True}},
    {"config": {"evictionSoft": {"nodefs.available": "30%"}, "evictionSoftGracePeriod": {"nodefs.available": "1m"}}},
    {"extra_args": {"eviction-hard": "nodefs.available<10%,imagefs.available<15%"}},
]


def cluster_with(kubelet):
    hosts = {"masters": [{"name": "m1", "address": "10.0.0.1"}]}
    return reference_cluster({"name": "t", "ssh": {"user": "o"}, "hosts": hosts, "kubelet": kubelet})


def members(free, total):
    return [{"isUp": True, "dataPartition": {"available": free, "total": total}}]


@pytest.mark.parametrize("kubelet", KUBELETS[:2])
def test_a_disk_of_4_tb_with_600_gb_free_is_not_full(kubelet):
    cluster = cluster_with(kubelet)
    assert not reserve_variables(cluster)
    assert not Disk(600 * GB, 4000 * GB).needs_pruning
    assert garage.disk_room(members(600 * GB, 4000 * GB)[0]) > 500 * GB
    assert disk_threshold(cluster, IMAGE_DISK, 4000 * GB) == 60 * 2**30


@pytest.mark.parametrize("total", SIZES)
@pytest.mark.parametrize("kubelet", KUBELETS)
def test_pruning_comes_first_and_the_kubelet_last(kubelet, total, monkeypatch):
    cluster = cluster_with(kubelet)
    for name, value in reserve_variables(cluster).items():
        monkeypatch.setenv(name, value)
    reserves = reserves_of(cluster, total)
    evicts = max(disk_threshold(cluster, signal, total) for signal in (POD_DISK, IMAGE_DISK))
    states = []
    for free in (reserves.pruning, reserves.runs, reserves.uploads, reserves.writes, evicts):
        disk = Disk(free, total)
        is_refused = garage.disk_room(members(free, total)[0]) < 0
        states.append([disk.needs_pruning, disk.is_short, is_refused, garage.is_full(members(free, total))])
    assert states == [[True] * count + [False] * (4 - count) for count in range(5)]


@pytest.mark.parametrize("kubelet", KUBELETS)
def test_a_shell_computes_the_same_reserve(kubelet):
    cluster = cluster_with(kubelet)
    script = f"for total; do echo $(({reserve_in_shell(cluster, 'total')})); done"
    said = subprocess.run(["sh", "-c", script, "sh", *map(str, SIZES)], capture_output=True, check=True).stdout
    assert list(map(int, said.split())) == pytest.approx([reserves_of(cluster, size).uploads for size in SIZES], abs=2)
