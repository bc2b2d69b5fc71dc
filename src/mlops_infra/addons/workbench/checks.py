"""The checks of the node keeper and the caches. `plan.drift` finds the workbench's other objects missing."""

from __future__ import annotations

from typing import Any

from mlops_infra.addons.workbench.addon import ADDON
from mlops_infra.addons.workbench.archive_check import archives
from mlops_infra.addons.workbench.keeper import NODE_KEEPER
from mlops_infra.addons.workbench.programs_check import programs
from mlops_infra.addons.workbench.report import REPORT, CacheDisk, Report
from mlops_infra.addons.workbench.store_checks import collection, needed_files
from mlops_infra.common.sizes import size_text
from mlops_infra.common.text import some_of
from mlops_infra.core import Probe
from mlops_infra.doctor.check import NODES, OK, Check, Finding, Severity, Skipped, Verdict, kubectl
from mlops_infra.doctor.evidence.addons import LAST
from mlops_infra.doctor.evidence.workloads import daemonset_runs
from mlops_infra.doctor.probes import CONTAINERS, SYSTEM
from mlops_infra.doctor.view import View
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.hosts import Host
from mlops_infra.phases.addon.waiting_files import NOTES, noted

__all__ = ["CHECKS"]

_OVERDUE = 3600
"""The age of a report that shows a keeper to be stuck. It measures every five minutes, which can itself take some."""
_SILENT = 600
"""The age of a note that nobody works on."""
_CAUSES = ("node.ready", "cri.up", "kubelet.up", "cni.flannel", "api.lb")


def _has_caches(cluster: Cluster, host: Host) -> bool:
    return ADDON.is_installed(cluster) and host in cluster.pod_nodes


def _keeper_needs(cluster: Cluster, host: Host) -> frozenset[Probe[Any]]:
    return frozenset({CONTAINERS}) if _has_caches(cluster, host) else frozenset()


def _keeper_api(cluster: Cluster) -> frozenset[Probe[Any]]:
    return frozenset({NODE_KEEPER}) if ADDON.is_installed(cluster) else frozenset()


def _cache_needs(cluster: Cluster, host: Host) -> frozenset[Probe[Any]]:
    return frozenset({REPORT, SYSTEM}) if _has_caches(cluster, host) else frozenset()


@Check.named(
    "workbench.keeper", Severity.WARNING, scope="cluster", needs=_keeper_needs, api=_keeper_api, depends_on=_CAUSES
)
def _keeper(view: View, _: str) -> Verdict:
    """Does the node keeper run on every node with caches? Without it nothing keeps the caches of `mlops` from filling
    the disk, and results that a run had to leave on the node are not saved."""
    if not ADDON.is_installed(view.cluster):
        return OK
    without = [node.name for node in view.cluster.nodes if not _has_caches(view.cluster, node)]
    remedy = "mlops-infra up --only workbench"
    return daemonset_runs(view, NODE_KEEPER, "the node keeper", container=NODE_KEEPER.name, remedy=remedy, but=without)


@Check.named("workbench.caches", Severity.WARNING, roles=NODES, needs=_cache_needs, depends_on=("workbench.keeper",))
def _caches(view: View, host: str) -> Verdict:
    """Do the caches of `mlops` leave the disk its reserve? The node keeper deletes what it can before the reserve is
    touched, but neither what is in use nor unsaved results. Its last report is read."""
    if not _has_caches(view.cluster, view.cluster.host_named(host)):
        return OK
    facts = view.facts(host)
    if (report := Report.of(facts.value(REPORT) or "")) is None:
        return Skipped(f"the node keeper has left no readable report in {REPORT.path}")
    if (system := facts.value(SYSTEM)) and (age := system.clock - report.time) > _OVERDUE:
        brief = f"the node keeper has not measured the caches for {age / 3600:.0f} h"
        cause = "it does not run, cannot write its report, or waits for a file system that does not respond"
        return Finding(brief, f"the time in {REPORT.path}", cause, f"mlops-infra logs node-keeper --host {host} -n 20")
    return tuple(_held(view, host, disk) for disk in report.disks if disk.is_held_by_caches) or OK


def _held(view: View, host: str, disk: CacheDisk) -> Finding:
    largest = disk.caches[0]
    lack = f"is {size_text(disk.missing)} below its reserve" if disk.missing else "runs out of inodes"
    evidence = [disk.summary]
    for cache in disk.caches:
        evidence += (f"{cache.namespace}: {entry}" for entry in cache.spared)
        if cache.unsaved:
            evidence.append(f"{cache.namespace}: {size_text(cache.unsaved)} of results wait to be saved")
    return Finding(
        f"the disk {lack}, and {largest.namespace} holds {size_text(largest.whole_size)} of cache "
        "that cannot be deleted",
        "\n".join(evidence),
        "its runs or served models use these files. The object store may refuse uploads until one of them has ended: "
        "`mlops stop` ends it",
        kubectl(view.a_master, f"-n {largest.namespace} get pods --field-selector spec.nodeName={host}"),
    )


def _notes_api(cluster: Cluster) -> frozenset[Probe[Any]]:
    return frozenset({NOTES}) if ADDON.is_installed(cluster) else frozenset()


@Check.named("workbench.unsaved", Severity.WARNING, scope="cluster", api=_notes_api, depends_on=("api.lb",))
def _unsaved(view: View, _: str) -> Verdict:
    """Are the files of all runs saved, or being saved? What does not fit into the team's storage or the object store
    waits on its node."""
    if not ADDON.is_installed(view.cluster):
        return OK
    now = view.now.timestamp()
    if (waiting := noted(view.observation.api)) is None:
        return Skipped("the notes about unsaved files could not be read")
    stuck = [(one, one.note) for one in waiting if one.note and (one.obstacle or now - one.note.time > _SILENT)]
    if not stuck:
        return OK
    return Finding(
        f"files of runs wait on their nodes: {some_of((str(files) for files, _ in stuck), 3)}",
        "\n".join(str(files) for files, _ in stuck),
        "the node keeper has not been able to store them, and keeps them. Free the disk or the storage that is full, "
        "and it saves them within a minute. Or their team gives them up with `mlops rm ID --unsaved`",
        "mlops-infra ml status",
    )


CHECKS = {LAST: (_keeper, _caches, _unsaved, archives, needed_files, collection, programs)}
