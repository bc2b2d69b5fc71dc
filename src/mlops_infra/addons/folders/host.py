"""The phases on the nodes with folders: the service that mounts and watches them, and the wait for its verdict."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Any

from mlops_infra.addons.folders import report
from mlops_infra.addons.folders.report import STATUS, UNIT, folders_on
from mlops_infra.core import Change, Facts, FailurePolicy, Kind, Phase, Probe, Resource, Shell, Step, StepId
from mlops_infra.model.checks.folders import PLATFORM_PATHS
from mlops_infra.model.cluster import Cluster
from mlops_infra.phases.addon.team_volumes import MEMBER, NFS_CLIENT
from mlops_infra.phases.context import TEXTFILES, PhaseContext
from mlops_infra.phases.passes.waits import READY
from mlops_infra.pod.common.folders import LABEL_PREFIX
from mlops_infra.render import render
from mlops_infra.resources import Directory, File, Packages, UnitState, daemon_reload, restart_unit

__all__ = ["hosts_phase", "ready_phase", "wait_script", "watch_script"]

_HOSTS = "folders-hosts"
_READY = f"folders{READY}"
_SCRIPT = "/usr/local/lib/mlops-infra/mlops-infra-folders"
_SERVICE = f"""\
# Written by mlops-infra.
[Unit]
Description=Read-only data folders for pods
Wants=network-online.target
After=network-online.target

[Service]
ExecStart={_SCRIPT} watch
ExecStopPost={_SCRIPT} stop
TimeoutStopSec=30
Restart=always
RestartSec=5

[Install]
WantedBy=multi-user.target
"""
_PATIENCE = 60
"""Seconds: more than two of the service's time limits, and the pause between them."""


def hosts_phase(cluster: Cluster, _: PhaseContext) -> Phase:
    steps = (
        Step(_HOSTS, node, tuple(_service(cluster, node)), needs=frozenset({StepId("hosts", node)}))
        for node in _nodes(cluster)
    )
    return Phase(_HOSTS, "Data folders on nodes", tuple(steps), FailurePolicy(1.0))


def ready_phase(cluster: Cluster, _: PhaseContext) -> Phase:
    steps = (
        Step(_READY, node, (_Readable(cluster, node),), needs=frozenset({StepId(_HOSTS, node)}))
        for node in _nodes(cluster)
    )
    return Phase(_READY, "Data folders ready", tuple(steps), FailurePolicy(1.0))


def watch_script(cluster: Cluster, node: str) -> str:
    folders = folders_on(cluster, node)
    return render(
        "folders/watch.sh.j2",
        run=report.RUN,
        records=report.RECORDS,
        metrics=f"{TEXTFILES}/folders.prom",
        node=node,
        prefix=LABEL_PREFIX,
        member=MEMBER,
        stamp=report.stamp(cluster, node),
        platform_paths=PLATFORM_PATHS,
        volumes=cluster.storage.path,
        folders={report.source_id(folder): (folder.source, folder.group or MEMBER) for folder in folders},
        links=[f"{team}/{report.source_id(folder)}" for folder in folders for team in report.teams_of(cluster, folder)],
    )


def wait_script(cluster: Cluster, node: str) -> str:
    return render(
        "folders/wait.sh.j2",
        read=STATUS.script,
        patience=_PATIENCE,
        stamp=report.stamp(cluster, node),
        faults={folder.name: report.faults(folder, node) for folder in folders_on(cluster, node)},
    )


def _nodes(cluster: Cluster) -> list[str]:
    return [host.name for host in cluster.pod_nodes if folders_on(cluster, host.name)]


def _service(cluster: Cluster, node: str) -> Iterator[Resource]:
    if any(folder.nfs for folder in folders_on(cluster, node)):
        yield Packages("nfs for folders", {NFS_CLIENT: None})
    if cluster.has_monitoring:
        yield Directory(TEXTFILES, mode=0o755)
    yield File(_SCRIPT, watch_script(cluster, node), mode=0o755)
    yield File(f"/etc/systemd/system/{UNIT}", _SERVICE, notifies=(daemon_reload(), restart_unit(UNIT)))
    yield UnitState(UNIT, enabled=True, active=True)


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
