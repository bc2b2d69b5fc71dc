"""The phases that install a distribution's updates on a host, and reboot it out of service."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace

from mlops_infra.core import Command, FailurePolicy, Phase, Step
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.hosts import Host
from mlops_infra.operations.patch import Updates, boot_probe, reboot, start_kubelet
from mlops_infra.operations.service import REBOOT, ServingNode
from mlops_infra.phases.host.phase import MODULES
from mlops_infra.phases.lifecycle.serving import serving_node

__all__ = ["comeback_phases", "kernel_probe", "reboot_phases", "update_phases", "updates_of"]


def updates_of(cluster: Cluster, host: Host) -> Updates:
    if host not in cluster.hosts.lb:
        return Updates()
    has_vip = cluster.lb.vip is not None
    return Updates(("haproxy", "keepalived") if has_vip else ("haproxy",), _shared_address(cluster, host))


def kernel_probe(cluster: Cluster, host: Host) -> Command:
    """For `boot_state`."""
    vxlan = ("vxlan",) if cluster.network.cni == "flannel" else ()
    return boot_probe((*MODULES, *vxlan) if host in cluster.nodes else ())


def update_phases(cluster: Cluster, hosts: Iterable[Host]) -> tuple[Phase, ...]:
    """Nothing of the platform is restarted, except HAProxy where it uses an old library."""
    steps = (Step(f"{host.name}-updates", host.name, (updates_of(cluster, host),)) for host in hosts)
    return tuple(Phase(step.phase, f"Updates of {step.host}", (step,)) for step in steps)


def reboot_phases(cluster: Cluster, host: Host, by: Host | None, boot: str) -> tuple[Phase, ...]:
    """`by`: the master that drains the node; None for a load balancer, and for the only master. `boot`: the ID of the
    boot that ends."""
    leave, down = f"{host.name}-leave", f"{host.name}-reboot"
    emptied: tuple[Step, ...] = ()
    out: tuple[Step, ...] = ()
    if by is not None:
        node = _node(cluster, host, by)
        balancers = cluster.hosts.lb if node.backends else ()
        out = tuple(Step(leave, lb.name, operations=(node.leave_balancer(),)) for lb in balancers)
        emptied = (Step(leave, by.name, operations=(node.drain(),), needs=frozenset(step.id for step in out)),)
    masters = cluster.hosts.masters
    # The first of them has had its reboot already.
    successors = tuple(one.name for one in masters if one != host) if host in masters else ()
    operation = reboot(host.name, boot, successors=successors, vip=_shared_address(cluster, host))
    restart = Step(down, host.name, operations=(operation,), needs=frozenset(step.id for step in emptied))
    return (
        Phase(leave, f"{host.name} leaves service", (*out, *emptied)),
        Phase(down, f"Reboot of {host.name}", (restart,), quorum=host in cluster.hosts.masters),
    )


def comeback_phases(cluster: Cluster, host: Host, by: Host, boot: str) -> tuple[Phase, ...]:
    """After the reboot: the node is checked and given back. `boot`: the ID of the boot that runs."""
    back, node = f"{host.name}-back", _node(cluster, host, by)
    api_server = host.own_api_server if host in cluster.hosts.masters else ""
    started = Step(back, host.name, operations=(start_kubelet(host.name),))
    given_back = Step(back, by.name, operations=(node.return_well(api_server, boot),))
    balancers = cluster.hosts.lb if node.backends else ()
    # Also after a failure: HAProxy's health checks decide whether the node gets connections.
    used = (
        Step(back, lb.name, operations=(node.rejoin_balancer(),), after=frozenset({given_back.id})) for lb in balancers
    )
    return (Phase(back, f"{host.name} returns to service", (started, given_back, *used), FailurePolicy(1.0)),)


def _shared_address(cluster: Cluster, host: Host) -> str:
    """Empty unless another load balancer can take it over from this host."""
    vip, balancers = cluster.lb.vip, cluster.hosts.lb
    return vip.address if vip and host in balancers and len(balancers) > 1 else ""


def _node(cluster: Cluster, host: Host, by: Host) -> ServingNode:
    return replace(serving_node(cluster, host, by), mark=REBOOT)
