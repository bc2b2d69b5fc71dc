"""The service that tells each run which of its processes the kernel has killed for memory. No pod may read that log."""

from __future__ import annotations

from mlops_infra.core import Resource
from mlops_infra.model.cluster import Cluster
from mlops_infra.phases.host.kubelet_flags import kubelet_root
from mlops_infra.phases.units import running_service
from mlops_infra.pod.contract.names import KILLS_VOLUME
from mlops_infra.render import render
from mlops_infra.resources import File, restart_unit

__all__ = ["memory_kills_script", "memory_kills_service"]

_UNIT = "mlops-infra-memory-kills.service"
_SCRIPT = "/usr/local/lib/mlops-infra/mlops-infra-memory-kills"
_SERVICE = f"""\
# Written by mlops-infra.
[Unit]
Description=Tell the runs of mlops which of their processes were killed for memory
Before=kubelet.service

[Service]
ExecStart={_SCRIPT}
Restart=always
RestartSec=5
CapabilityBoundingSet=CAP_SYSLOG
NoNewPrivileges=yes
OOMScoreAdjust=-999

[Install]
WantedBy=multi-user.target
"""


def memory_kills_script(root: str) -> str:
    return render("workbench/memory-kills.sh.j2", pods=f"{root}/pods", volume=KILLS_VOLUME)


def memory_kills_service(cluster: Cluster) -> tuple[Resource, ...]:
    script = memory_kills_script(kubelet_root(cluster))
    return File(_SCRIPT, script, mode=0o755, notifies=(restart_unit(_UNIT),)), *running_service(_UNIT, _SERVICE)
