"""The order in which hosts leave service for an upgrade or a reboot, and how many workers at the same time."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from decimal import Decimal
from typing import NamedTuple

from mlops_infra.app.outage.endpoints import single_replicas
from mlops_infra.app.outage.situation import Situation, look
from mlops_infra.app.platform import Platform, ProbesByHost
from mlops_infra.common.text import some_of
from mlops_infra.kube.pod import demand
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.hosts import Host
from mlops_infra.operations.patch import leader_probe
from mlops_infra.phases.lifecycle.outage import moved

__all__ = ["Concurrency", "in_order", "leader_probes", "next_workers", "workers_at_once"]

SHARE = 3
"""One node in three: the others take the pods and the connections to the ingress controller."""


class Concurrency(NamedTuple):
    """How many workers may be out of service at the same time, and why not a third of them."""

    workers: int = 1
    limited_by: str = ""


def leader_probes(cluster: Cluster) -> ProbesByHost:
    """The probes that `in_order` needs."""
    return {master.name: frozenset({leader_probe()}) for master in cluster.hosts.masters}


def in_order(now: Situation) -> tuple[Host, ...]:
    """Load balancers, masters, workers. etcd's leader is the last master: a move can fail a request.

    Busy nodes come after the others of their kind, so that a long Job holds up as few as possible.
    """

    def leads(host: Host) -> bool:
        answer = now.seen.of(host.name).value(leader_probe())
        return answer is not None and answer.rc == 0

    hosts = now.cluster.hosts
    masters = sorted(hosts.masters, key=lambda host: (leads(host), now.is_busy(host)))
    return (*hosts.lb, *masters, *sorted(hosts.workers, key=now.is_busy))


def next_workers(platform: Platform, waiting: Sequence[Host]) -> tuple[Host, ...]:
    """The first of `waiting`, and those that can leave and return together with it.

    No drain may wait for another of these nodes to return, as it would for a pod with a local volume. So nodes with
    pods of the same disruption budget leave together only if it allows all these evictions at once.
    """
    chosen = [waiting[0]]
    if len(waiting) == 1 or len(platform.cluster.pod_nodes) // SHARE < 2:
        return tuple(chosen)
    now = look(platform)

    def can_leave(names: set[str]) -> bool:
        # The plan has looked for room for a single replica with only its own node away.
        if single_replicas(now, names):
            return False
        for budget in now.budgets:
            nodes = [pod.node for pod in now.pods if pod.node in names and budget.covers(pod)]
            if len(nodes) > budget.allowed and len(set(nodes)) > 1:
                return False
        return True

    most = workers_at_once(now).workers - sum(node.is_cordoned for node in now.nodes.values())
    for host in waiting[1:]:
        if now.is_busy(host) != now.is_busy(chosen[0]):
            continue
        if len(chosen) < most and can_leave({one.name for one in (*chosen, host)}):
            chosen.append(host)
    return tuple(chosen)


def workers_at_once(now: Situation) -> Concurrency:
    """At least one, at most a third of the nodes that run ordinary pods.

    Drains of several nodes at once respect disruption budgets. A workload without one could lose all its pods, so then
    workers leave one after the other. Nor may more nodes be away than those whose pods fit on the others.
    """
    most = len(now.cluster.pod_nodes) // SHARE
    if most < 2:
        return Concurrency()
    if exposed := _without_budget(now):
        return Concurrency(1, f"no disruption budget protects {some_of(exposed, 3)}")
    needs = demand(now.nodes.values(), now.pods, {node.name for node in now.cluster.pod_nodes}).values()
    fitting = [n for n in range(1, most + 1) if all(wanted <= sum(rooms[n:], Decimal(0)) for wanted, rooms in needs)]
    number = max(fitting, default=1)
    return Concurrency(number, "" if number == most else "the pods would not fit on fewer nodes")


def _without_budget(now: Situation) -> list[str]:
    """Workloads with several pods that could all be evicted at the same time."""
    pods = [pod for pod in now.pods if pod.node and pod.is_movable and pod.kind not in ("", "Job")]
    count = Counter(pod.workload for pod in pods)
    exposed = {pod.workload for pod in pods if count[pod.workload] > 1 and not any(b.covers(pod) for b in now.budgets)}
    return sorted(exposed - {f"{one.namespace}/{one.name}" for one in moved(now.cluster)})
