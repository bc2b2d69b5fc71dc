"""The phases that remove a node: out of service, out of the cluster, and its host as it was before; and the one that
makes bare machines of hosts."""

from __future__ import annotations

from collections.abc import Iterable

from mlops_infra.core import FailurePolicy, Phase, Step
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.hosts import Host
from mlops_infra.operations.removal import NodeRemoval, peer_url, reset_host
from mlops_infra.phases.addons.monitoring.host_exporters import no_balancer_exporter
from mlops_infra.phases.host.phase import host_names
from mlops_infra.phases.lb.keepalived import VipGone
from mlops_infra.phases.lifecycle.serving import serving_node
from mlops_infra.resources import Removals

__all__ = ["removal_phases", "reset_phases"]

LEAVE, DRAIN, FORGET, RESET, BACK = "node-leave", "node-drain", "node-forget", "node-reset", "node-back"


def removal_phases(
    cluster: Cluster,
    host: Host,
    by: Host,
    *,
    balancers: Iterable[Host] = (),
    runs: bool,
    resets: bool,
    deletes_bare_pods: bool = False,
) -> tuple[Phase, ...]:
    """`by`: the master that removes it. `balancers`: those that respond. `runs`: its kubelet responds, so that the node
    can be drained. `resets`: its host responds, and is cleared."""
    node = serving_node(cluster, host, by, deletes_bare_pods=deletes_bare_pods)
    peer = peer_url(host.node_address) if host in cluster.hosts.masters else ""
    removal = NodeRemoval(host.name, by.own_api_server, peer, (by.name,) if runs else ())
    used = tuple(balancers) if runs and node.backends else ()
    out = tuple(Step(LEAVE, lb.name, operations=(node.leave_balancer(),)) for lb in used)
    drain = Step(DRAIN, by.name, operations=(node.drain(),), after=frozenset(step.id for step in out))
    emptied = frozenset({drain.id}) if runs else frozenset()
    forget = Step(FORGET, by.name, operations=(removal.forget(),), needs=emptied)
    # Without declared files, all that mlops-infra wrote there is removed.
    reset = Step(RESET, host.name, (Removals(frozenset()),), (removal.reset(),), needs=frozenset({forget.id}))
    # Only where the pods could not move.
    back = tuple(Step(BACK, lb.name, operations=(node.rejoin_balancer(),), after=emptied) for lb in used)
    return (
        Phase(LEAVE, "Out of HAProxy", out),
        Phase(DRAIN, "Pods move to other nodes", (drain,) if runs else ()),
        Phase(FORGET, "Out of the cluster", (forget,)),
        Phase(RESET, "Reset the host", (reset,) if resets else ()),
        Phase(BACK, "Back in HAProxy", back, FailurePolicy(1.0)),
    )


def reset_phases(cluster: Cluster, hosts: Iterable[Host]) -> tuple[Phase, ...]:
    """All at the same time, because nothing has to go on working. One that fails stops no other."""
    declared = (VipGone(), no_balancer_exporter(), *host_names(()), Removals(frozenset()))
    steps = (
        Step("bare", host.name, declared, operations=(reset_host(host.name, cluster.storage.path),)) for host in hosts
    )
    return (Phase("bare", "Uninstall", tuple(steps), FailurePolicy(1.0)),)
