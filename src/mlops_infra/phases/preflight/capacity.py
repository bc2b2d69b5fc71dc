"""Whether the pods of a new platform fit on its nodes, and leave room for a run.

It reports only a shortage that no placement of the pods can avoid.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from decimal import Decimal

from mlops_infra.core import Facts, Phase, System
from mlops_infra.kube.fit import Amounts
from mlops_infra.kube.queue import amount_text
from mlops_infra.kube.sizes import default_run_requests
from mlops_infra.model.cluster import Cluster
from mlops_infra.phases.preflight.demand import Demand, allocatable, platform_demands
from mlops_infra.phases.preflight.finding import PreflightFinding
from mlops_infra.phases.preflight.report import HostReport

__all__ = ["capacity_findings"]


@dataclass(frozen=True, slots=True)
class _Shortage:
    """The `demands` can only run on `nodes`, which offer less of a resource than they request."""

    resource: str
    nodes: frozenset[str]
    offered: Decimal
    demands: list[Demand]

    @property
    def requested(self) -> Decimal:
        return sum((demand.total(self.resource) for demand in self.demands), Decimal(0))

    def text(self, amount: Decimal) -> str:
        if self.resource == "cpu":
            return f"{amount_text('cpu', amount)} CPUs"
        return f"{amount / 2**20:.0f} MiB of memory"


def capacity_findings(
    cluster: Cluster, phases: Iterable[Phase], facts: Mapping[str, Facts], reports: Mapping[str, HostReport]
) -> Iterator[PreflightFinding]:
    """Refuses a new platform that does not fit. One of which a node has joined is not judged."""
    if any(report.kubeadm for report in reports.values()) or cluster.is_adopted:
        return
    rooms = {}
    for host in cluster.nodes:
        if host.name in reports and (system := facts[host.name].value(System())):
            rooms[host.name] = allocatable(cluster, system)
    if unknown := [host.name for host in cluster.nodes if host.name not in rooms]:
        # Without a master's answer the platform may well be running.
        if all(master.name in reports for master in cluster.hosts.masters):
            brief = f"whether the platform fits was not checked: the size of {', '.join(unknown)} is not known"
            yield PreflightFinding("", "note", brief)
        return
    demands = [demand for demand in platform_demands(cluster, phases) if demand.nodes and demand.copies]
    if shortages := _shortages(demands, rooms):
        yield from (_refusal(cluster, shortage) for shortage in shortages)
    elif cluster.workbench.enabled and cluster.pod_nodes:
        places = frozenset(host.name for host in cluster.pod_nodes)
        run = Demand("a run", default_run_requests(is_compact=cluster.is_compact), places)
        yield from (_warning(cluster, shortage, run) for shortage in _shortages([*demands, run], rooms))


def _shortages(demands: list[Demand], rooms: Mapping[str, Amounts]) -> list[_Shortage]:
    """Returns the first shortage of each resource."""
    found = (next(_shortages_of(resource, demands, rooms), None) for resource in ("cpu", "memory"))
    return [shortage for shortage in found if shortage]


def _shortages_of(resource: str, demands: list[Demand], rooms: Mapping[str, Amounts]) -> Iterator[_Shortage]:
    def confined_to(nodes: frozenset[str]) -> _Shortage:
        offered = sum((rooms[name][resource] for name in nodes), Decimal(0))
        return _Shortage(resource, nodes, offered, [demand for demand in demands if demand.nodes <= nodes])

    groups = {demand.nodes for demand in demands} | {frozenset({name}) for name in rooms} | {frozenset(rooms)}
    sums = {nodes: confined_to(nodes) for nodes in sorted(groups, key=lambda nodes: (len(nodes), sorted(nodes)))}
    yield from (one for one in sums.values() if one.requested > one.offered)
    # A pod cannot be split, so one of its nodes needs room for it beside the pods that have no other place.
    for demand in demands:
        if len(demand.nodes) > 1:
            singles = (sums[frozenset({name})] for name in sorted(demand.nodes))
            best = max(singles, key=lambda one: one.offered - one.requested)
            if demand.requests.get(resource, 0) > best.offered - best.requested:
                pod = Demand(demand.name, demand.requests, best.nodes)
                yield _Shortage(resource, best.nodes, best.offered, [*best.demands, pod])


def _refusal(cluster: Cluster, shortage: _Shortage) -> PreflightFinding:
    by_name: dict[str, Decimal] = {}
    for demand in shortage.demands:
        by_name[demand.name] = by_name.get(demand.name, Decimal(0)) + demand.total(shortage.resource)
    names = sorted(by_name, key=lambda name: by_name[name], reverse=True)[:3]
    largest = ", ".join(f"{name} ({shortage.text(by_name[name])})" for name in names)
    return PreflightFinding(
        "",
        "refuse",
        f"the platform does not fit: its pods request {shortage.text(shortage.requested)} on "
        f"{', '.join(sorted(shortage.nodes))}, and the kubelet's reservations leave {shortage.text(shortage.offered)}",
        f"the largest requests are those of {largest}",
        _remedy(cluster, shortage),
    )


def _warning(cluster: Cluster, shortage: _Shortage, run: Demand) -> PreflightFinding:
    wanted = run.total(shortage.resource)
    left = shortage.offered - shortage.requested + wanted
    brief = (
        f"there is no room for a default `mlops run`: it requests {shortage.text(wanted)}, "
        f"and the platform's own pods leave {shortage.text(left)}"
    )
    return PreflightFinding("", "warn", brief, "", _remedy(cluster, shortage))


def _remedy(cluster: Cluster, shortage: _Shortage) -> str:
    if shortage.resource == "cpu" and len(cluster.nodes) == 1 and not cluster.compact:
        return "set `compact: true` in cluster.yaml, or give the machine more CPUs"
    more = "CPUs" if shortage.resource == "cpu" else "memory"
    names = " or ".join(sorted(shortage.nodes))
    return f"give {names} more {more}, add a worker, or switch off add-ons in cluster.yaml, such as monitoring"
