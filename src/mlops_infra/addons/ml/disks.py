"""Whether the disks of the nodes can hold the volumes of the ML stores at their full size."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from mlops_infra.addons.ml.shared import has_dump
from mlops_infra.addons.ml.stages import own_stores
from mlops_infra.common.sizes import size_text
from mlops_infra.core import Facts
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.hosts import Host
from mlops_infra.model.sections.units import size_of
from mlops_infra.phases.addon.capabilities import host_needs
from mlops_infra.phases.preflight.data_paths import data_disks, object_store_hosts
from mlops_infra.phases.preflight.finding import PreflightFinding
from mlops_infra.phases.preflight.report import HostReport

__all__ = ["disk_findings"]

_GIB = 2**30


def disk_findings(cluster: Cluster, api: Facts, reports: Mapping[str, HostReport]) -> Iterator[PreflightFinding]:
    """Only warns: the sizes are upper limits, and the stores work until a disk is full."""
    if not cluster.ml.has_own_stores or not cluster.storage.is_ours:
        return
    has_data = any(api.value(store) for store in own_stores(cluster))
    for host in object_store_hosts(cluster):
        report = reports.get(host.name)
        if report is None:
            continue
        disk = next((one for one in data_disks(cluster, host, report.disks) if one.holds(cluster.storage.path)), None)
        if disk is None:
            brief = f"the disk of {cluster.storage.path} could not be measured, so it was not compared with `ml.volume`"
            yield PreflightFinding(host.name, "note", brief)
            continue
        # What the stores have written counts as used, so only the size of the disk is a certain limit then.
        free = disk.file_system.size if has_data else disk.file_system.free
        yield from _shortage(cluster, host, max(free - disk.reserved, 0))


def _shortage(cluster: Cluster, host: Host, room: int) -> Iterator[PreflightFinding]:
    ml = cluster.ml
    # On several nodes, the other volumes need not be on the same one.
    is_only_node = len(cluster.pod_nodes) == 1
    objects = {"`ml.volume`": size_of(ml.volume)} if ml.has_object_store else {}
    if objects and is_only_node and has_dump(cluster):
        objects["its copy for backups"] = size_of(ml.volume)
    others = {"`ml.database_volume`": size_of(ml.database_volume)} if ml.has_database else {}
    if is_only_node:
        for needs in host_needs(cluster, host):
            others |= {what: size_of(size) for what, size in needs.disk.items() if size}
    sizes = objects | others
    if sum(sizes.values()) <= room:
        return
    parts = ", ".join(f"{size_text(size)} for {what}" for what, size in sizes.items())
    brief = f"the disk of {cluster.storage.path} has room for {size_text(room)} beside what must stay free"
    fitting = (room - sum(others.values())) // len(objects) // _GIB if objects else 0
    lower = f"set `ml.volume: {fitting}Gi`" if fitting > 0 else "lower these sizes"
    remedy = f"{lower} in cluster.yaml, or mount a larger disk at `storage.path`"
    yield PreflightFinding(host.name, "warn", f"{brief}, but the volumes may grow to {parts}", "", remedy)
