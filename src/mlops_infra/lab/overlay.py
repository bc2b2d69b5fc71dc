"""The overlay of the lab: settings that override cluster.yaml where a container differs from a real machine.

Everything else is the same as in production. `config show --lab` prints the merged configuration.
"""

from __future__ import annotations

from typing import Any

from mlops_infra.builds.prebuilt import prebuilt
from mlops_infra.lab.folders import without_exports
from mlops_infra.lab.twin import Twin, nas_path
from mlops_infra.model.cluster import Cluster
from mlops_infra.phases.addon.registry import addons

__all__ = ["APT_PORT", "REGISTRIES", "REGISTRY_PORT", "make_overlay"]

INGRESS_VERSION = "1.11.1"
APT_PORT = 8080
REGISTRY_PORT = 5000
REGISTRIES = ("registry.k8s.io", "ghcr.io", "quay.io", "docker.io")

_CRI = "io.containerd.grpc.v1.cri"
_FEWER_SAMPLES = {"io.containerd.cri.v1.runtime": {"stats_collect_period": "30s"}}
"""containerd 2.3 samples each container every second. For the containers of all hosts that takes half a core."""
_WANTED_OPEN_FILES = 1048576  # the value in containerd's systemd unit
_FILES_PER_CONNECTION = 5  # HAProxy needs two per connection and some more
_NO_DISK_THRESHOLDS = {"nodefs.available": "0%", "nodefs.inodesFree": "0%", "imagefs.available": "0%"}
# These settings do not belong to a network namespace: hosts that share the kernel cannot set them.
_SHARED_SYSCTLS = (
    "fs.file-max",
    "fs.inotify.max_user_instances",
    "fs.inotify.max_user_watches",
    "kernel.apparmor_restrict_unprivileged_unconfined",
    "kernel.keys.root_maxbytes",
    "kernel.keys.root_maxkeys",
    "kernel.panic",
    "kernel.panic_on_oops",
    "kernel.pid_max",
    "net.core.rmem_max",
    "net.core.wmem_max",
    "net.netfilter.nf_conntrack_max",
    "vm.max_map_count",
    "vm.overcommit_memory",
    "vm.panic_on_oom",
    "vm.swappiness",
)


def make_overlay(
    cluster: Cluster,
    twin: Twin,
    *,
    open_files: int,
    cgroup_v1: bool = False,
    shared_disk: bool = False,
    source: str = "source",
) -> dict[str, Any]:
    """The overlay as plain data. Its paths are relative to cluster.yaml.

    `open_files` is the hard limit of this machine: without CAP_SYS_RESOURCE root cannot raise it for services.
    `cgroup_v1`: this machine uses it, so its lab hosts do.
    `shared_disk`: the hosts have no disks of their own, so their kubelets would react to the disk of this machine.
    `source`: where the mirror is filled from. A mirror from "upstream" has the versions of cluster.yaml.
    """
    http = f"http://{twin.bridge_address}:{APT_PORT}"
    registry = f"http://{twin.bridge_address}:{REGISTRY_PORT}"
    of_addons = (image.partition("/")[0] for addon in addons(cluster) for image in addon.images(cluster))
    is_containerd_1 = cluster.versions.containerd.startswith("1.")
    overlay: dict[str, Any] = {
        "ssh": {
            "identity": ".mlops-infra/lab/id_ed25519",
            "agent": False,
            "bastion": None,
            "sudo": "auto",
            "sudo_password": None,
        },
        "mirrors": {
            "apt": [
                {"name": "mlops-infra", "url": f"{http}/apt/{{codename}}", "key_file": ".mlops-infra/lab/apt-key.asc"}
            ],
            "registries": {name: f"{registry}/v2/{name}" for name in dict.fromkeys((*REGISTRIES, *of_addons))},
            "files": f"{http}/files",
            "credentials": None,
        },
        "host": {"time_sync": "chrony", "chrony_options": "-x", "skip_sysctls": list(_SHARED_SYSCTLS)},
        "containerd": {
            "config": {
                "plugins": {_CRI: {"restrict_oom_score_adj": True}, **({} if is_containerd_1 else _FEWER_SAMPLES)}
            },
            "max_open_files": _open_files(cluster, open_files),
        },
        "kubelet": {
            "config": (_without_disk_eviction(cluster) if shared_disk else {})
            | ({"failCgroupV1": False} if cgroup_v1 else {})
        },
        "versions": {},
        "kubeadm": {
            "ignore_preflight_errors": ["HTTPProxyCIDR"],
            "kube_proxy": {"conntrack": {"maxPerCore": 0}},
        },
        "lb": {"max_connections": min(cluster.lb.max_connections, open_files // _FILES_PER_CONNECTION)},
    }
    if source == "source":
        overlay["versions"] = _buildable_versions(cluster)
        # An image that the lab has built does not have the digest of the official one.
        overlay["ingress"] = {"image": f"registry.k8s.io/ingress-nginx/controller:v{INGRESS_VERSION}"}
    if cluster.workbench.enabled:
        overlay["workbench"] = {
            "package_index": f"{http}/python",
            "conda_mirror": f"{http}/conda",
            "hf_endpoint": f"{http}/huggingface",
        }
    if cluster.ml.shared and cluster.ml.shared.nfs:
        overlay["ml"] = {"shared": {"nfs": None, "path": nas_path(cluster)}}
    if any(folder.nfs for folder in cluster.ml.folders):
        overlay.setdefault("ml", {})["folders"] = without_exports(cluster)
    return overlay


def _without_disk_eviction(cluster: Cluster) -> dict[str, Any]:
    """The kubelet's settings with which it ignores the disk. The other thresholds are named, or they would be lost."""
    thresholds = cluster.kubelet.config.get("evictionHard")
    others = thresholds if isinstance(thresholds, dict) else {}
    return {"imageGCHighThresholdPercent": 100, "evictionHard": {**others, **_NO_DISK_THRESHOLDS}}


def _buildable_versions(cluster: Cluster) -> dict[str, str]:
    """The versions that a mirror from source has in place of those in cluster.yaml."""
    other = {name: has for name, has in prebuilt(cluster.versions).items() if has != getattr(cluster.versions, name)}
    if not cluster.ml.has_object_store:
        other.pop("garage", None)
    if cluster.ingress.controller != "traefik":
        other.pop("traefik", None)
    return {"ingress_nginx": INGRESS_VERSION, **other}


def _open_files(cluster: Cluster, most: int) -> int | None:
    """What a site gets, as far as this machine allows. Only the unit of containerd 1 asks for a limit."""
    of_unit = _WANTED_OPEN_FILES if cluster.versions.containerd.startswith("1.") else None
    wanted = cluster.containerd.max_open_files or of_unit
    return wanted and min(wanted, most)
