"""The order in which hosts leave service for an upgrade or a reboot, and how many workers at the same time."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterable, Sequence
from decimal import Decimal

from mlops_infra.app.platform import ProbesByHost
from mlops_infra.core import Facts
from mlops_infra.doctor.evidence.capacity import demand
from mlops_infra.doctor.evidence.objects import Item, Pod, is_selected, name_of, workload_of
from mlops_infra.doctor.probes import NODES, OBJECTS
from mlops_infra.engine.observation import Observation
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.hosts import Host
from mlops_infra.operations.patch import leader_probe
from mlops_infra.phases.lifecycle.serving import moved

__all__ = ["leader_last", "leader_probes", "next_workers", "workers_at_once"]

SHARE = 3
"""One node in three: the others take the pods and the connections to the ingress controller."""


def leader_probes(cluster: Cluster) -> ProbesByHost:
    """For `leader_last`."""
    return {master.name: frozenset({leader_probe()}) for master in cluster.hosts.masters}


def leader_last(cluster: Cluster, seen: Observation) -> tuple[Host, ...]:
    """The masters, so that the leadership of etcd moves only once: each move can fail a request (decision 0019)."""

    def leads(host: Host) -> bool:
        answer = seen.of(host.name).value(leader_probe())
        return answer is not None and answer.rc == 0

    return tuple(sorted(cluster.hosts.masters, key=leads))


def next_workers(cluster: Cluster, api: Facts, waiting: Sequence[Host]) -> tuple[Host, ...]:
    """The first of `waiting`, and those that can leave and return together with it.

    No drain may wait for another of these nodes to return, as it would for a pod with a local volume. So nodes with
    pods of the same disruption budget leave together only if it allows all these evictions at once.
    """
    objects = api.value(OBJECTS) or ()
    pods = [one for one in objects if one.get("kind") == "Pod"]
    budgets = [
        (
            one.get("status", {}).get("disruptionsAllowed", 0),
            [p["spec"].get("nodeName") for p in pods if is_selected(p, one)],
        )
        for one in objects
        if one.get("kind") == "PodDisruptionBudget"
    ]

    def can_leave(names: set[str]) -> bool:
        hit = ((allowed, [node for node in nodes if node in names]) for allowed, nodes in budgets)
        return all(len(nodes) <= allowed or len(set(nodes)) == 1 for allowed, nodes in hit)

    cordoned = sum(bool(node.get("spec", {}).get("unschedulable")) for node in api.value(NODES) or ())
    most = workers_at_once(cluster, api)[0] - cordoned if pods else 1
    chosen = [waiting[0]]
    for host in waiting[1:]:
        if len(chosen) < most and can_leave({one.name for one in (*chosen, host)}):
            chosen.append(host)
    return tuple(chosen)


def workers_at_once(cluster: Cluster, api: Facts) -> tuple[int, str]:
    """How many, at least one, and why not a third of the nodes that run ordinary pods; empty where it is a third.

    Drains of several nodes at once respect disruption budgets. A workload without one could lose all its pods, so then
    workers leave one after the other. Nor may more nodes be away than those whose pods fit on the others.
    """
    most = len(cluster.pod_nodes) // SHARE
    if most < 2:
        return 1, ""
    objects = api.value(OBJECTS) or ()
    pods = [one for one in objects if one.get("kind") == "Pod"]
    exposed = _without_budget(pods, [one for one in objects if one.get("kind") == "PodDisruptionBudget"])
    # A drain starts new pods of these first.
    exposed = [name for name in exposed if name not in {"/".join(one.split()[:2]) for one in moved(cluster)}]
    if exposed:
        more = f" and {len(exposed) - 3} more" if len(exposed) > 3 else ""
        return 1, f"no disruption budget protects {', '.join(exposed[:3])}{more}"
    places = {node.name for node in cluster.pod_nodes}
    needs = demand(api.value(NODES) or (), pods, places).values()
    fitting = [n for n in range(1, most + 1) if all(wanted <= sum(rooms[n:], Decimal(0)) for wanted, rooms in needs)]
    number = max(fitting, default=1)
    return number, "" if number == most else "the pods would not fit on fewer nodes"


def _without_budget(pods: Iterable[Pod], budgets: Collection[Item]) -> list[str]:
    """Workloads with several pods that could all be evicted at the same time."""
    workloads: dict[str, list[Pod]] = defaultdict(list)
    for pod in pods:
        kind, _, name = workload_of(pod).partition(" ")
        if kind not in ("", "DaemonSet", "Node", "Job") and pod.get("status", {}).get("phase") == "Running":
            workloads[f"{name_of(pod).split('/')[0]}/{name}"].append(pod)
    return sorted(
        name
        for name, several in workloads.items()
        if len(several) > 1 and not all(any(is_selected(pod, budget) for budget in budgets) for pod in several)
    )
