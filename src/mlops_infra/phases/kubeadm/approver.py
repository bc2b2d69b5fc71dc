"""The approver: a timer on the masters that signs off the kubelets' serving certificates, after checking each."""

from __future__ import annotations

import ipaddress

from mlops_infra.core import Handler, Resource
from mlops_infra.model.cluster import Cluster
from mlops_infra.operations.kubeadm import JOINED_NODES
from mlops_infra.phases.units import no_timer, running_timer
from mlops_infra.render import render
from mlops_infra.resources import File, Missing

__all__ = ["approver_resources", "approver_script"]

_UNIT = "mlops-infra-approver"
_SCRIPT = f"/usr/local/lib/mlops-infra/{_UNIT}"
_NEW_TABLE = Handler("approver:table", f"rm -f {JOINED_NODES}\n", order=5, title="forget nodes that the new table has")


def approver_resources(cluster: Cluster) -> tuple[Resource, ...]:
    """The script and its timer on a master. Removed when `security.approve_kubelet_certificates` is off."""
    if not cluster.security.approve_kubelet_certificates:
        return *no_timer(_UNIT), Missing(_SCRIPT)
    service = render("approver/approver.service.j2", script=_SCRIPT)
    return (
        File(_SCRIPT, approver_script(cluster), mode=0o755, notifies=(_NEW_TABLE,)),
        *running_timer(_UNIT, service, render("approver/approver.timer.j2")),
    )


def approver_script(cluster: Cluster) -> str:
    """What the timer runs, with the names and addresses that each node may have in its certificate."""
    lines = [f"{host.name} {ipaddress.ip_address(host.node_address).exploded}" for host in cluster.nodes]
    return render("approver/approve.sh.j2", nodes="\n".join(lines), joined=JOINED_NODES)
