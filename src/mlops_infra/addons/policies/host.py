"""The phase on nodes: the gate that keeps pods closed after a boot, or the removal of the enforcer's rules."""

from __future__ import annotations

import ipaddress

from mlops_infra.core import API, FailurePolicy, Phase, Resource, Step, StepId
from mlops_infra.model.cluster import Cluster
from mlops_infra.phases.context import PhaseContext
from mlops_infra.phases.host.firewall_rules import host_addresses
from mlops_infra.phases.passes.waits import READY
from mlops_infra.phases.preflight.ports import PROXY_HEALTH_PORT, is_ipv4, ports_without_login
from mlops_infra.render import render
from mlops_infra.resources import File, GuardedCommand, UnitState, daemon_reload

__all__ = ["TABLE", "gate_rules", "hosts_phase", "no_rules"]

TABLE = "mlops_infra_pods"
"""The gate's table of nftables. It also shows that kube-router's rules on a host are those of our enforcer."""
_PHASE = "policies-hosts"
_UNIT = "mlops-infra-pod-gate.service"
_RULES = "/etc/mlops-infra/pod-gate.nft"
_DROP_IN = "/etc/systemd/system/nftables.service.d/mlops-infra-pod-gate.conf"
_SERVICE = f"""\
# Written by mlops-infra.
[Unit]
Description=Keeps pods closed until their network policies are enforced
After=nftables.service
Before=kubelet.service

[Service]
Type=oneshot
RemainAfterExit=yes
ExecStart=/usr/sbin/nft -f {_RULES}

[Install]
WantedBy=multi-user.target
"""
_AFTER_NFTABLES = f"""\
# Written by mlops-infra: nftables.service deletes all tables, so pods are closed until the enforcer writes again.
[Service]
ExecStartPost=-/usr/sbin/nft -f {_RULES}
ExecReload=-/usr/sbin/nft -f {_RULES}
ExecStopPost=-/usr/sbin/nft -f {_RULES}
"""


def no_rules() -> Resource:
    return GuardedCommand(
        "no-policy-rules",
        guard=f"! nft list table inet {TABLE} >/dev/null 2>&1",
        script=render("policies/remove.sh.j2", table=TABLE),
        summary="remove the rules of network policies",
        reason="the enforcer has left them in the kernel",
    )


def gate_rules(cluster: Cluster) -> str:
    """Returns the table, for `nft -f`. It is empty with another CNI plugin, whose interfaces are not known."""
    network = cluster.network
    dns = ipaddress.ip_network(network.service_cidr)[10]
    return render(
        "policies/gate.nft.j2",
        table=TABLE,
        has_gate=network.is_ours,
        pods=network.pod_cidr,
        dns=str(dns),
        proxy_health_port=PROXY_HEALTH_PORT,
        hosts=list(filter(is_ipv4, host_addresses(cluster))),
        metrics_ports=ports_without_login(cluster) if cluster.security.has_firewall else (),
    )


def hosts_phase(cluster: Cluster, _: PhaseContext) -> Phase:
    """The gate is set up once the enforcer works: without one it would keep all pods closed after the next boot."""
    if not cluster.pod_nodes:
        return Phase(_PHASE, "Network policies on nodes", ())
    resources: tuple[Resource, ...] = (no_rules(),)
    at_api = "policies"
    if cluster.enforces_policies:
        at_api += READY
        resources = (
            File(_RULES, gate_rules(cluster)),
            File(f"/etc/systemd/system/{_UNIT}", _SERVICE, notifies=(daemon_reload(),)),
            File(_DROP_IN, _AFTER_NFTABLES, notifies=(daemon_reload(),)),
            # Until the next boot the enforcer loads the gate, together with the pods that may pass it.
            UnitState(_UNIT, enabled=True),
        )
    steps = (
        Step(_PHASE, node.name, resources, needs=frozenset({StepId("hosts", node.name), StepId(at_api, API)}))
        for node in cluster.nodes
    )
    return Phase(_PHASE, "Network policies on nodes", tuple(steps), FailurePolicy(1.0))
