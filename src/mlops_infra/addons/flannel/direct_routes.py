"""A service on each node that restores the routes of `vxlan-direct`.

These routes are on the host's own interface. systemd-networkd deletes them when it restarts or the link goes down, and
Flannel writes each only once (flannel, pkg/backend/vxlan/vxlan_network.go). The service remembers the routes that it
has seen, so it needs neither the API nor a restart of Flannel.
"""

from __future__ import annotations

from mlops_infra.core import Resource
from mlops_infra.model.cluster import Cluster
from mlops_infra.phases.units import running_service
from mlops_infra.render import render
from mlops_infra.resources import File, restart_unit

__all__ = ["direct_routes"]

_NAME = "mlops-infra-routes"
_UNIT, _SCRIPT = f"{_NAME}.service", f"/usr/local/lib/mlops-infra/{_NAME}"
_SERVICE = f"""\
# Written by mlops-infra.
[Unit]
Description=Restores the direct routes of the pod network

[Service]
ExecStart={_SCRIPT}
RuntimeDirectory={_NAME}
RuntimeDirectoryPreserve=restart
Restart=always
RestartSec=5

[Install]
WantedBy=multi-user.target
"""


def direct_routes(cluster: Cluster) -> tuple[Resource, ...]:
    """Nothing for the other backends: the tunnel's interface is unmanaged, and host-gw restores its own routes."""
    network = cluster.network
    if not network.is_ours or network.backend != "vxlan-direct":
        return ()
    script = render("flannel/direct-routes.sh.j2", pod_cidr=network.pod_cidr)
    return File(_SCRIPT, script, mode=0o755, notifies=(restart_unit(_UNIT),)), *running_service(_UNIT, _SERVICE)
