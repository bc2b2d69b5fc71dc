"""The address at which clients in the lab's network reach the ingress controller."""

from __future__ import annotations

import json

from mlops_infra.kube.ingress_service import INGRESS_LB, assigned_address
from mlops_infra.lab.clients import ssh_command
from mlops_infra.lab.errors import LabError
from mlops_infra.lab.shell import run
from mlops_infra.lab.state import LabState
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.entrance import entrance_address, uses_pool_address

__all__ = ["web_address"]


def web_address(cluster: Cluster, lab: LabState) -> str:
    """Where the names below `ingress.domain` lead; empty if no master names an address that MetalLB has assigned."""
    if not uses_pool_address(cluster):
        return entrance_address(cluster) or cluster.endpoint_address
    master = lab.twin.host(cluster.hosts.masters[0].name)
    query = ["kubectl", "--kubeconfig=/etc/kubernetes/admin.conf", "--request-timeout=20s", "--output=json"]
    query += ["--namespace", INGRESS_LB.namespace, "get", "service", INGRESS_LB.name]
    try:
        answer = run(ssh_command(master, lab.config, query, as_root=True))
    except LabError:
        return ""
    return assigned_address(json.loads(answer))
