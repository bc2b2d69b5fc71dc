"""The phases that remove a node from the cluster, and the one that uninstalls the platform from hosts."""

from __future__ import annotations

from collections.abc import Iterable

from mlops_infra.core import FailurePolicy, Phase, Step
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.hosts import Host
from mlops_infra.operations.removal import NodeRemoval, peer_url, reset_host
from mlops_infra.phases.addon.capabilities import RunsOnHosts
from mlops_infra.phases.addon.registry import having
from mlops_infra.phases.host.phase import host_names
from mlops_infra.phases.lb.keepalived import VipGone
from mlops_infra.resources import Removals

__all__ = ["removal_phases", "reset_phases"]

FORGET, RESET = "node-forget", "node-reset"


def removal_phases(cluster: Cluster, host: Host, by: Host, *, runs: bool, resets: bool) -> tuple[Phase, ...]:
    """`by`: the master that removes it. `runs`: its kubelet responds. `resets`: its host responds, and is cleared."""
    peer = peer_url(host.node_address) if host in cluster.hosts.masters else ""
    removal = NodeRemoval(host.name, by.own_api_server, peer, (by.name,) if runs else ())
    forget = Step(FORGET, by.name, operations=(removal.forget(),))
    # Without declared files, all that mlops-infra wrote there is removed.
    reset = Step(RESET, host.name, (Removals(frozenset()),), (removal.reset(),), needs=frozenset({forget.id}))
    return Phase(FORGET, "Out of the cluster", (forget,)), Phase(RESET, "Reset the host", (reset,) if resets else ())


def reset_phases(cluster: Cluster, hosts: Iterable[Host]) -> tuple[Phase, ...]:
    """All at the same time, because nothing has to go on working. One that fails stops no other."""
    of_addons = (one for addon in having(RunsOnHosts) for one in addon.on_reset)
    declared = (VipGone(), *of_addons, *host_names(()), Removals(frozenset()))
    steps = (
        Step("bare", host.name, declared, operations=(reset_host(host.name, cluster.storage.path),)) for host in hosts
    )
    return (Phase("bare", "Uninstall", tuple(steps), FailurePolicy(1.0)),)
