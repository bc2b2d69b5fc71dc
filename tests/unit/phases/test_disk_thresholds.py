"""Each kubelet gets the usual thresholds in bytes that fit its own disks, and keeps those that somebody has chosen."""

from __future__ import annotations

import pytest

from mlops_infra.core import ABSENT, Command, CommandFact, Facts, Stat, StatFact, Unknown
from mlops_infra.model.eviction import IMAGE_DISK, reserves_of
from mlops_infra.phases.host.kubelet_flags import kubelet_flags
from mlops_infra.phases.host.runtime import runtime_phase
from mlops_infra.phases.kubeadm.comparison import document_in
from mlops_infra.phases.kubeadm.disk_thresholds import disk_settings

FILE = "/etc/mlops-infra/kubelet/00-mlops-infra.conf"
OF_INIT = {
    "evictionHard": {"memory.available": "500Mi", "nodefs.available": "10%", "imagefs.available": "15%"},
    "imageGCHighThresholdPercent": 70,
    "imageGCLowThresholdPercent": 60,
}
GC = ("imageGCHighThresholdPercent", "imageGCLowThresholdPercent")


def measured(pods, images):
    """The sizes are GiB."""
    paths = "disk-path /var/lib/kubelet\ndisk-path /var/lib/containerd\ndisk-device 1\ndisk-device 2\n"
    return CommandFact(0, f"{paths}disk-space a {pods << 20} 1 - - /\ndisk-space b {images << 20} 1 - - /images\n")


def change(cluster, context, answer, file=ABSENT):
    (step,) = (step for step in runtime_phase(cluster, context).steps if step.host == "worker-1")
    (resource,) = (resource for resource in step.resources if resource.id == f"file:{FILE}")
    (probe,) = (probe for probe in resource.probes() if isinstance(probe, Command))
    return resource.diff(Facts({probe: answer, Stat(FILE): file}))


def written(cluster, context, answer):
    (put,) = change(cluster, context, answer).actions
    assert put.path.startswith(kubelet_flags(cluster, cluster.host_named("worker-1"))["config-dir"] + "/")
    return document_in(put.content.decode())


@pytest.mark.parametrize("config", [{}, OF_INIT])
def test_the_usual_shares_become_bytes_for_each_disk(make, context, config):
    cluster = make(kubelet={"config": config})
    small = written(cluster, context, measured(40, 40))
    assert small["evictionHard"] == {"nodefs.available": "4096Mi", "imagefs.available": "6144Mi"}
    assert [small[key] for key in GC] == [70, 60]
    large = written(cluster, context, measured(100, 4000))
    assert large["evictionHard"] == {"nodefs.available": "10240Mi", "imagefs.available": "61440Mi"}
    assert [large[key] for key in GC] == [97, 96]
    assert large["evictionPressureTransitionPeriod"] == "10s"


def test_what_an_administrator_has_chosen_stays(make, context):
    chosen = {"evictionHard": {"nodefs.available": "20%"}, GC[0]: 90, "evictionPressureTransitionPeriod": "2m"}
    assert written(make(kubelet={"config": chosen}), context, measured(40, 4000)).keys() == {"apiVersion", "kind"}
    flags = {"eviction-hard": "imagefs.available<15%", "image-gc-high-threshold": "90"}
    assert not written(make(kubelet={"extra_args": flags}), context, measured(40, 4000)).keys() & {"evictionHard", *GC}


@pytest.mark.parametrize("gib", [5, 40, 400, 401, 4000, 9000, 100_000])
@pytest.mark.parametrize("config", [{}, {"evictionHard": {"imagefs.available": "95%"}}])
def test_the_kubelet_accepts_the_percentages_and_deletes_images_before_it_evicts(make, config, gib):
    cluster = make(kubelet={"config": config})
    high, low = map(disk_settings(cluster, {IMAGE_DISK: gib << 30}).get, GC)
    assert 0 <= low < high < 100
    assert (gib << 30) * (100 - high) / 100 > reserves_of(cluster, gib << 30).eviction


def test_a_disk_that_cannot_be_measured_changes_nothing_but_the_kubelet_gets_its_folder(cluster, context):
    assert change(cluster, context, Unknown("timed out"), StatFact("file", 0o644, "root", "root", 1)) is None
    assert "evictionHard" not in written(cluster, context, Unknown("timed out"))
