"""The phases on nodes that run pods: the service that mounts and watches the storage, and the wait for its verdict."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Any

from mlops_infra.addons.shared.report import LINKS, RUN, STATUS, UNIT, fault_of, faults, stamp
from mlops_infra.core import Change, Facts, FailurePolicy, Kind, Phase, Probe, Resource, Shell, Step, StepId
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.ml import Shared
from mlops_infra.phases.addon.objects import digest
from mlops_infra.phases.addon.team_volumes import MEMBER, NFS_CLIENT
from mlops_infra.phases.context import TEXTFILES, PhaseContext
from mlops_infra.phases.passes.waits import READY
from mlops_infra.phases.per_host import phase_on_hosts
from mlops_infra.phases.units import running_service
from mlops_infra.render import render
from mlops_infra.resources import Directory, File, Packages

__all__ = ["hosts_phase", "ready_phase"]

_HOSTS, _READY = "shared-hosts", f"shared{READY}"
_SCRIPT = "/usr/local/lib/mlops-infra/mlops-infra-shared"
_SERVICE = """\
# Written by mlops-infra.
[Unit]
Description=The teams' folders on {source}
Wants=network-online.target
After=network-online.target

[Service]
ExecStart={script} watch
ExecStopPost={script} stop
TimeoutStopSec=15
Restart=always
RestartSec=5

[Install]
WantedBy=multi-user.target
"""
"""It names the source, so that a new one restarts the service, which unmounts the old one."""
_PATIENCE = 40
"""Seconds: more than the service's pause and its time limit together."""


def hosts_phase(cluster: Cluster, _: PhaseContext) -> Phase:
    shared = cluster.ml.shared
    resources = {host.name: _service(cluster, shared, host.name) for host in cluster.pod_nodes if shared}
    return phase_on_hosts(_HOSTS, "Shared folder on nodes", resources, needs="hosts")


def ready_phase(cluster: Cluster, _: PhaseContext) -> Phase:
    """It follows the services of all nodes, because each must see the others write."""
    services = [StepId(_HOSTS, host.name) for host in cluster.pod_nodes if cluster.ml.shared]
    steps = tuple(
        Step(_READY, own.host, (_Works(cluster, own.host),), needs=frozenset({own}), after=frozenset(services))
        for own in services
    )
    return Phase(_READY, "Shared folder ready", steps, FailurePolicy(1.0))


def _service(cluster: Cluster, shared: Shared, node: str) -> Iterator[Resource]:
    script = render(
        "shared/watch.sh.j2",
        run=RUN, links=LINKS, unit=UNIT, member=MEMBER, metrics=f"{TEXTFILES}/shared.prom", stamp=stamp(cluster),
        nfs=shared.nfs, root=shared.path or f"{RUN}/nfs-{digest(shared.source)}",
        records=f".mlops-infra-{cluster.name}", teams=cluster.user_namespaces,
        node=node, others=tuple(host.name for host in cluster.pod_nodes if host.name != node),
        majority=len(cluster.pod_nodes) // 2 + 1,
    )  # fmt: skip
    if shared.nfs:
        yield Packages("nfs", {NFS_CLIENT: None})
    if cluster.has_monitoring:
        yield Directory(TEXTFILES, mode=0o755)
    yield File(_SCRIPT, script, mode=0o755)
    yield from running_service(UNIT, _SERVICE.format(source=shared.source, script=_SCRIPT))


@dataclass(frozen=True, slots=True)
class _Works:
    """The node has the storage of the others, with a folder for each team."""

    cluster: Cluster = field(repr=False)
    node: str
    id: str = "shared-folder"
    title: str = "check of the shared folder"

    def probes(self) -> frozenset[Probe[Any]]:
        return frozenset({STATUS})

    def diff(self, facts: Facts) -> Change | None:
        if (fault := fault_of(self.cluster, self.node, facts)) is None:
            return None
        now = stamp(self.cluster)
        lines = {
            f"{now} {state}": (f"{one.brief}: {one.cause}.", f"Remedy: {one.remedy}")
            for state, one in faults(self.cluster, self.node).items()
        }
        script = render(
            "shared/wait.sh.j2", run=RUN, read=STATUS.script, patience=_PATIENCE, works=f"{now} ok", faults=lines,
            otherwise=lines[f"{now} stopped"],
        )  # fmt: skip
        wait = Shell(self.title, script, 3 * _PATIENCE)
        return Change(self.id, self.title, Kind.RUN, fault.brief, (wait,), fault.evidence)
