"""Where a host keeps the platform's data, how much room each place needs, and what must stay free on its disk."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field
from functools import partial

from mlops_infra.model.cluster import Cluster
from mlops_infra.model.eviction import IMAGE_DISK, POD_DISK, disk_threshold, reserves_of
from mlops_infra.model.sections.hosts import Host
from mlops_infra.model.sections.units import size_of
from mlops_infra.phases.addon.capabilities import host_needs
from mlops_infra.phases.addon.team_volumes import CACHE
from mlops_infra.phases.backup import DIRECTORY as BACKUPS
from mlops_infra.phases.host.kubelet_flags import kubelet_root
from mlops_infra.phases.preflight.file_systems import FileSystem
from mlops_infra.phases.preflight.used_hosts import containerd_root
from mlops_infra.pod.contract.image_room import LLAMA_CPP_CUDA_SIZE, VLLM_SIZE

__all__ = ["ENGINES", "SYSTEM", "DataDisk", "DataPath", "Reserve", "data_disks", "data_paths", "object_store_hosts"]

SYSTEM = "/var/lib"
ENGINES = "the engines of language models"
_GIB = 2**30


@dataclass(frozen=True, slots=True)
class Reserve:
    """Space that has to stay free. `bytes_of` takes the size of the file system. `effect`: what happens with less."""

    name: str
    effect: str
    bytes_of: Callable[[int], int]


@dataclass(frozen=True, slots=True)
class DataPath:
    """A directory. `sizes`: estimates in bytes, by what it holds. `setting` moves it, with `%s` for a directory."""

    path: str
    sizes: Mapping[str, int] = field(default_factory=dict)
    reserve: Reserve | None = None
    setting: str = ""


@dataclass(frozen=True, slots=True)
class DataDisk:
    """A file system with the data paths that are on it."""

    file_system: FileSystem
    paths: tuple[DataPath, ...]

    @property
    def reserve(self) -> Reserve | None:
        """The largest. Reserves do not add up, because the same free space satisfies all."""
        reserves = (one.reserve for one in self.paths if one.reserve)
        return max(reserves, key=lambda reserve: reserve.bytes_of(self.file_system.size), default=None)

    @property
    def reserved(self) -> int:
        return self.reserve.bytes_of(self.file_system.size) if self.reserve else 0

    def holds(self, path: str) -> bool:
        return any(one.path == path for one in self.paths)


def data_paths(cluster: Cluster, host: Host) -> list[DataPath]:
    """The directories that grow on this host."""
    found = [DataPath(SYSTEM)]
    role = cluster.role(host.name)
    if role != "lb":
        found += _of_node(cluster, host)
    if role == "master":
        found.append(DataPath("/var/lib/etcd", {"etcd": _GIB}))
        found.append(DataPath(BACKUPS, {"backups": _GIB // 2}))
    if cluster.runs_pods(host):
        found += _of_pods(cluster, host)
    return found


def data_disks(cluster: Cluster, host: Host, measured: Mapping[str, FileSystem | None]) -> list[DataDisk]:
    """The data paths that were measured, by file system."""
    disks: dict[str, DataDisk] = {}
    for one in data_paths(cluster, host):
        if file_system := measured.get(one.path):
            disk = disks.get(file_system.device, DataDisk(file_system, ()))
            disks[file_system.device] = DataDisk(disk.file_system, (*disk.paths, one))
    return list(disks.values())


def object_store_hosts(cluster: Cluster) -> list[Host]:
    """Returns the nodes that can get an instance of the object store. Labels may also be set outside cluster.yaml."""
    wanted = cluster.ml.object_store_nodes.items()
    return [host for host in cluster.pod_nodes if wanted <= host.labels.items()] or list(cluster.pod_nodes)


def _of_node(cluster: Cluster, host: Host) -> Iterator[DataPath]:
    def of_kubelet(signal: str) -> Reserve:
        return Reserve(
            f"the kubelet's `{signal}`", "the kubelet may evict pods", partial(disk_threshold, cluster, signal)
        )

    setting = "containerd.config: {root: %s/containerd}"
    images = {"images": 3 * _GIB}
    if host.gpu and cluster.workbench.enabled:
        images[ENGINES] = VLLM_SIZE + LLAMA_CPP_CUDA_SIZE
    yield DataPath(containerd_root(cluster), images, of_kubelet(IMAGE_DISK), setting)
    yield DataPath(kubelet_root(cluster), {"the files of pods": _GIB // 2}, of_kubelet(POD_DISK))
    logs = str(cluster.kubelet.config.get("podLogsDir") or "/var/log/pods")
    yield DataPath(logs, {"the logs of pods": _GIB // 2})


def _of_pods(cluster: Cluster, host: Host) -> Iterator[DataPath]:
    def for_uploads(size: int) -> int:
        return reserves_of(cluster, size).uploads

    def for_runs(size: int) -> int:
        return reserves_of(cluster, size).runs

    if cluster.storage.is_ours:
        sizes = {what: size_of(size) for one in host_needs(cluster, host) for what, size in one.disk.items() if size}
        reserve = None
        if cluster.ml.has_object_store and host in object_store_hosts(cluster):
            reserve = Reserve("the object store's reserve", "the object store refuses uploads here", for_uploads)
        yield DataPath(cluster.storage.path, sizes, reserve, "storage.path: %s/volumes")
    if cluster.workbench.enabled:
        effect = "the node takes no new runs, and runs that write much are stopped"
        yield DataPath(CACHE, reserve=Reserve("the reserve of runs", effect, for_runs))
