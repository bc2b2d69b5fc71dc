"""The phases on the nodes with folders: the service that mounts and watches them, and the wait for its verdict."""

from __future__ import annotations

import json
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Any

from mlops_infra.addons.folders import report
from mlops_infra.addons.folders.report import STATUS, UNIT, folders_on
from mlops_infra.core import Change, Facts, Kind, Phase, Probe, Resource, Shell
from mlops_infra.model.checks.folders import PLATFORM_PATHS
from mlops_infra.model.cluster import Cluster
from mlops_infra.phases.addon.team_volumes import MEMBER, NFS_CLIENT
from mlops_infra.phases.context import TEXTFILES, PhaseContext
from mlops_infra.phases.passes.waits import READY
from mlops_infra.phases.per_host import phase_on_hosts
from mlops_infra.phases.units import running_service
from mlops_infra.pod.contract.folders import LABEL_PREFIX
from mlops_infra.render import render
from mlops_infra.resources import Directory, File, Packages

if TYPE_CHECKING:
    from mlops_infra.addons.folders.programs.watch import Settings

__all__ = ["hosts_phase", "packages_on", "ready_phase", "wait_script", "watch_settings"]

_HOSTS = "folders-hosts"
_READY = f"folders{READY}"
_SCRIPT = "/usr/local/lib/mlops-infra/mlops-infra-folders"
_SETTINGS = "/etc/mlops-infra/folders.json"
_SERVICE = f"""\
# Written by mlops-infra.
[Unit]
Description=Read-only data folders for pods
Wants=network-online.target
After=network-online.target

[Service]
ExecStart=/usr/bin/python3 -IS {_SCRIPT} {_SETTINGS} watch
ExecStopPost=/usr/bin/python3 -IS {_SCRIPT} {_SETTINGS} stop
TimeoutStopSec=30
Restart=always
RestartSec=5

[Install]
WantedBy=multi-user.target
"""
_PATIENCE = 60
"""Seconds: more than two of the service's time limits, and the pause between them."""


def hosts_phase(cluster: Cluster, _: PhaseContext) -> Phase:
    resources = {node: _service(cluster, node) for node in _nodes(cluster)}
    return phase_on_hosts(_HOSTS, "Data folders on nodes", resources, needs="hosts")


def ready_phase(cluster: Cluster, _: PhaseContext) -> Phase:
    resources = {node: (_Readable(cluster, node),) for node in _nodes(cluster)}
    return phase_on_hosts(_READY, "Data folders ready", resources, needs=_HOSTS)


def packages_on(cluster: Cluster, node: str) -> tuple[str, ...]:
    folders = folders_on(cluster, node)
    if not folders:
        return ()
    if any(folder.nfs for folder in folders):
        return "python3", NFS_CLIENT
    return ("python3",)


def watch_settings(cluster: Cluster, node: str) -> Settings:
    return {
        "run": report.RUN,
        "records": report.RECORDS,
        "metrics": f"{TEXTFILES}/folders.prom",
        "fstab": "/etc/fstab",
        "node": node,
        "label_prefix": LABEL_PREFIX,
        "member": MEMBER,
        "stamp": report.stamp(cluster, node),
        "seconds": 20,
        "platform_paths": list(PLATFORM_PATHS),
        "volumes": cluster.storage.path,
        "folders": {
            report.source_id(folder): {
                "name": folder.name,
                "source": folder.source,
                "group": folder.group or MEMBER,
                "teams": list(report.teams_of(cluster, folder)),
            }
            for folder in folders_on(cluster, node)
        },
    }


def wait_script(cluster: Cluster, node: str) -> str:
    stamp = report.stamp(cluster, node)
    # Waiting does not change these verdicts, except on a NAS, whose modes the node caches.
    lasting = [f"{folder.name} (unreadable|overlaps)" for folder in folders_on(cluster, node) if not folder.nfs]
    settled = "|".join(["[^ ]* ok", *lasting])
    return render(
        "folders/wait.sh.j2",
        read=STATUS.script,
        patience=_PATIENCE,
        stamp=stamp,
        file=f"{report.RUN}/status",
        settled=f"^{stamp} ({settled})",
        faults={folder.name: report.faults(folder, node) for folder in folders_on(cluster, node)},
    )


def _nodes(cluster: Cluster) -> list[str]:
    return [host.name for host in cluster.pod_nodes if folders_on(cluster, host.name)]


def _service(cluster: Cluster, node: str) -> Iterator[Resource]:
    yield Packages("folders", dict.fromkeys(packages_on(cluster, node)))
    if cluster.has_monitoring:
        yield Directory(TEXTFILES, mode=0o755)
    yield File(_SETTINGS, json.dumps(watch_settings(cluster, node), indent=2) + "\n")
    yield File(_SCRIPT, (Path(__file__).parent / "programs/watch.py").read_text("utf-8"))
    yield from running_service(UNIT, _SERVICE)


@dataclass(frozen=True, slots=True)
class _Readable:
    """The node offers all of its folders to pods."""

    cluster: Cluster = field(repr=False)
    node: str
    id: str = "data-folders"
    title: str = "check of the data folders"

    def probes(self) -> frozenset[Probe[Any]]:
        return frozenset({STATUS})

    def diff(self, facts: Facts) -> Change | None:
        faults = report.faults_on(self.cluster, self.node, facts)
        if not faults:
            return None
        wait = Shell(self.title, wait_script(self.cluster, self.node), 3 * _PATIENCE)
        return Change(self.id, self.title, Kind.RUN, faults[0].brief, (wait,), faults[0].evidence)
