"""Whether the disks of a new host have room for the platform's data, and which other disk could take it."""

from __future__ import annotations

import posixpath
from collections.abc import Iterator

from mlops_infra.common.sizes import size_text
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.hosts import Host
from mlops_infra.phases.preflight.data_paths import ENGINES, SYSTEM, DataDisk, data_disks
from mlops_infra.phases.preflight.finding import PreflightFinding
from mlops_infra.phases.preflight.report import HostReport
from mlops_infra.phases.preflight.used_hosts import bind_command, containerd_root

__all__ = ["room_findings"]

_MIB = 2**20
_BESIDE_IMAGES = 1024
"""MiB below /var/lib where containerd's root is on another disk: for packages, etcd and the files of pods."""


def room_findings(cluster: Cluster, host: Host, report: HostReport, least: int) -> Iterator[PreflightFinding]:
    """Refuses a host without `least` MiB for the installation. It only warns of the rest, whose sizes are estimates."""
    if unmeasured := [path for path, file_system in report.disks.items() if file_system is None]:
        brief = f"the free space of {', '.join(unmeasured)} could not be measured"
        yield PreflightFinding(host.name, "warn", brief, remedy="look for a disk that fails: df -h")
    role = cluster.role(host.name)
    for disk in data_disks(cluster, host, report.disks):
        free = disk.file_system.free
        parts = {what: size for one in disk.paths for what, size in one.sizes.items()}
        if report.kubeadm:
            # A node that runs may have them already, and `mlops serve` checks their room.
            parts.pop(ENGINES, None)
        if disk.reserve and disk.reserved:
            parts[disk.reserve.name] = disk.reserved
        needed = sum(parts.values())
        required = 0
        if disk.holds(SYSTEM):
            required = min(least, _BESIDE_IMAGES)
        # A node that runs has its images.
        if disk.holds(containerd_root(cluster)) and not report.kubeadm:
            required = least
        if free < required * _MIB:
            brief = f"{free // _MIB} MiB free below {disk.paths[0].path}, a {role} needs {required}"
            yield PreflightFinding(host.name, "refuse", brief, "", _remedy(disk, report))
        elif free < needed:
            effect = "it may fill up"
            if disk.reserve and disk.reserved:
                effect = f"with less than {size_text(disk.reserved)} {disk.reserve.effect}"
            brief = f"{size_text(free)} free on {disk.file_system.mount}, which should have {size_text(needed)}"
            sizes = ", ".join(f"{size_text(size)} for {what}" for what, size in parts.items())
            cause = f"it holds {', '.join(one.path for one in disk.paths)}: {sizes}"
            yield PreflightFinding(host.name, "warn", f"{brief}: {effect}", cause, _remedy(disk, report))


def _remedy(disk: DataDisk, report: HostReport) -> str:
    """Names the disk with the most room, if it has much more, and how the data gets there."""
    plain = "free disk space, or enlarge the disk"
    # A quarter is more than any default reserve.
    roomy = [one for one in report.local_disks if one.free - one.size // 4 > 2 * disk.file_system.free]
    spare = max(roomy, key=lambda one: one.free, default=None)
    movable = [one for one in disk.paths if one.setting or one.reserve]
    if spare is None or not movable or report.kubeadm:
        return plain
    place = posixpath.join(spare.mount, "kubernetes")
    steps = []
    if settings := [f"`{one.setting % place}`" for one in movable if one.setting]:
        steps.append(f"for all nodes, set {' and '.join(settings)} in cluster.yaml")
    if unnamed := [one.path for one in movable if not one.setting]:
        mounts = (bind_command(f"{place}/{posixpath.basename(path)}", path) for path in unnamed)
        steps.append(f"on this host: {' && '.join(mounts)}")
    return f"{plain}; or use {spare.mount}, which has {size_text(spare.free)} free: {'; '.join(steps)}"
