"""Each file system with data is judged by what it holds, and by its own reserve."""

import pytest

from mlops_infra.phases.preflight.data_paths import data_paths
from mlops_infra.phases.preflight.disks import room_findings
from mlops_infra.phases.preflight.file_systems import FileSystem
from mlops_infra.phases.preflight.report import HostReport
from reference_platform import reference_cluster

IMAGES = "/var/lib/containerd"
VOLUMES = "/var/lib/mlops-infra/volumes"
CACHE = "/var/lib/mlops-infra/cache"


def disk(mount, free, size):
    return FileSystem(mount, mount, size * 2**30, int(free * 2**30))


ROOMY = disk("/", 90, 100)


def judged(root, apart=None, *, spare=(), kubeadm=False, **settings):
    """The findings for one server with the ML services. `apart`: the data paths that are not on `root`."""
    hosts = {"masters": [{"name": "m1", "address": "10.0.0.2"}]}
    given = {"name": "site", "ssh": {"user": "o"}, "hosts": hosts, "storage": {"class": "local-path"}}
    cluster = reference_cluster(given | {"ml": {"tracking": True}, "workbench": {"enabled": True}} | settings)
    (host,) = cluster.nodes
    disks = {one.path: root for one in data_paths(cluster, host)} | (apart or {})
    report = HostReport(prepared=False, kubeadm=kubeadm, disks=disks, local_disks=spare)
    return list(room_findings(cluster, host, report, 4096))


@pytest.mark.parametrize(
    ("root", "apart", "said"),
    [
        (disk("/", 2, 100), {IMAGES: disk("/data", 900, 1000)}, "2.0 GiB free on /,"),
        (ROOMY, {IMAGES: disk("/data", 5, 1000)}, "less than 60.0 GiB the kubelet may evict"),
        (ROOMY, {"/var/lib/kubelet": disk("/data", 35, 1000)}, "less than 40.0 GiB the kubelet may evict"),
        (ROOMY, {VOLUMES: disk("/data", 70, 1000)}, "less than 82.0 GiB the object store refuses"),
        (ROOMY, {CACHE: disk("/data", 70, 1000)}, "runs that write much are stopped"),
        (ROOMY, {"/var/lib/etcd": disk("/etcd", 0.2, 10)}, "free on /etcd"),
        (ROOMY, {IMAGES: None}, "could not be measured"),
    ],
)
def test_a_short_disk_gets_a_warning_wherever_it_is(root, apart, said):
    (found,) = judged(root, apart)
    assert found.severity == "warn"
    assert said in found.brief


def test_a_server_with_gpus_needs_room_for_the_image_of_an_engine():
    hosts = {"masters": [{"name": "m1", "address": "10.0.0.2", "gpu": "nvidia"}]}
    data = {IMAGES: disk("/data", 50, 100)}
    (found,) = judged(ROOMY, data, hosts=hosts)
    assert found.severity == "warn" and "37.0 GiB for the engines of language models" in found.cause
    assert not judged(ROOMY, data)
    assert not judged(ROOMY, data, hosts=hosts, workbench={})
    assert not judged(ROOMY, data, hosts=hosts, kubeadm=True)


def test_sizes_add_up_and_reserves_do_not():
    data = disk("/data", 33, 100)
    assert not judged(ROOMY, {IMAGES: data})
    assert not judged(ROOMY, {VOLUMES: data})
    assert judged(ROOMY, {IMAGES: data, VOLUMES: data})
    assert not judged(disk("/", 75, 252))


@pytest.mark.parametrize(
    "kubelet",
    [
        {"config": {"evictionHard": {"nodefs.available": "95Gi"}}},
        {"config": {"evictionSoft": {"imagefs.available": "95%"}}},
        {"extra_args": {"eviction-hard": "memory.available<1Gi,nodefs.available<95%"}},
    ],
)
def test_the_thresholds_are_those_of_cluster_yaml(kubelet):
    (found,) = judged(ROOMY, kubelet=kubelet)
    assert "less than 103.0 GiB the node takes no new runs" in found.brief
    (found,) = judged(ROOMY, kubelet=kubelet, ml={}, workbench={})
    assert "less than 95.0 GiB the kubelet" in found.brief


def test_only_a_new_node_is_refused_for_the_disk_of_its_images():
    apart = {IMAGES: disk("/data", 3, 10)}
    assert [one.severity for one in judged(ROOMY, apart)] == ["refuse"]
    assert [one.severity for one in judged(ROOMY, apart, kubeadm=True)] == ["warn"]


def test_a_small_root_is_told_how_to_use_the_large_disk():
    root = disk("/", 12, 100)
    (found,) = judged(root, spare=(root, disk("/data", 3000, 4000)))
    assert "`containerd.config: {root: /data/kubernetes/containerd}`" in found.remedy
    assert "`storage.path: /data/kubernetes/volumes`" in found.remedy
    assert f"mount --bind /data/kubernetes/cache {CACHE}" in found.remedy
    (found,) = judged(root, spare=(root, disk("/data", 400, 4000)))
    assert "/data" not in found.remedy
