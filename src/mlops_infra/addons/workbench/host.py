"""What the pods of `mlops` mount from their node: the caches, the folders of runs, and the programs for `mlops ssh`."""

from __future__ import annotations

from mlops_infra.addons.workbench.memory_kills import memory_kills_service
from mlops_infra.addons.workbench.needed_images import image_pins
from mlops_infra.core import Phase, Resource
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.hosts import Host
from mlops_infra.phases.addon.team_volumes import CACHE, RUN_FOLDERS
from mlops_infra.phases.context import PhaseContext
from mlops_infra.phases.per_host import phase_on_hosts
from mlops_infra.phases.units import running_service
from mlops_infra.render import plain_templates
from mlops_infra.resources import Directory, File, Packages, restart_unit

__all__ = ["HOSTS_PHASE", "REPORTS", "TOOLS", "hosts_phase"]

REPORTS = f"{CACHE}/.node-keeper"
"""Where the node keeper writes what it has measured. No run can reach it, and no namespace has such a name."""
HOSTS_PHASE = "workbench-hosts"
_MOUNT, _SCRIPTS, _UNIT = "/run/mlops-infra-tools", "/usr/local/lib/mlops-infra/tools", "mlops-infra-tools.service"
TOOLS = f"{_MOUNT}/tools"
_SERVICE = f"""\
# Written by mlops-infra.
[Unit]
Description=sshd and rsync for the pods of mlops
Before=kubelet.service

[Service]
Type=oneshot
RemainAfterExit=yes
ExecStart={_SCRIPTS}/copy {_MOUNT}
ExecStopPost=-umount --lazy {_MOUNT}

[Install]
WantedBy=multi-user.target
"""


def hosts_phase(cluster: Cluster, context: PhaseContext) -> Phase:
    nodes = cluster.pod_nodes if cluster.workbench.enabled else ()
    resources = {node.name: _resources(cluster, context, node) for node in nodes}
    return phase_on_hosts(HOSTS_PHASE, "Workbench on nodes", resources, needs="hosts")


def _resources(cluster: Cluster, context: PhaseContext, host: Host) -> tuple[Resource, ...]:
    restart, scripts = restart_unit(_UNIT), plain_templates("workbench/tools", ".sh")
    return (
        # The pods' user ID has no name on the hosts. The parent keeps the hosts' users out.
        Directory(CACHE, 0o700),
        *(Directory(f"{CACHE}/{team}", 0o777) for team in cluster.user_namespaces),
        Directory(RUN_FOLDERS, 0o700),
        *(Directory(f"{RUN_FOLDERS}/{team}", 0o777) for team in cluster.user_namespaces),
        Directory(REPORTS, 0o777),
        Packages("rsync", {"rsync": None}, notifies=(restart,)),
        *(File(f"{_SCRIPTS}/{name}", text, mode=0o755, notifies=(restart,)) for name, text in scripts.items()),
        *running_service(_UNIT, _SERVICE),
        *image_pins(cluster, context, host, f"{REPORTS}/images"),
        *memory_kills_service(cluster),
    )
