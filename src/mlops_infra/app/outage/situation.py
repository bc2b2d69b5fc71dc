"""One observation of all that decides whether a host may leave service."""

from __future__ import annotations

from collections.abc import Collection, Iterable

from mlops_infra.app.no_api import no_api
from mlops_infra.app.outage.runs import RUN_JOBS, Runs
from mlops_infra.app.platform import Platform, ProbesByHost, merged
from mlops_infra.app.site.kubeconfig import CLUSTER_CA
from mlops_infra.app.storage import CLAIMS, CLASSES, VOLUMES, state_of
from mlops_infra.core import API
from mlops_infra.doctor.probes import HAPROXY, KEEPALIVED
from mlops_infra.engine.observation import Observation
from mlops_infra.kube.node import Node
from mlops_infra.kube.objects import Object
from mlops_infra.kube.pod import Budget, Workload
from mlops_infra.kube.probes import BUDGETS, NODES, PODS, WORKLOADS, nodes_in, pods_in
from mlops_infra.kube.quota import QUOTAS
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.hosts import Host
from mlops_infra.operations.admission import WEBHOOKS
from mlops_infra.operations.removal import MEMBERS, members_of
from mlops_infra.phases.foreign_work import foreign_work_probe
from mlops_infra.pod.contract.endpoints import ENDPOINT
from mlops_infra.pod.contract.jobs import ID

__all__ = ["Situation", "look", "situation_probes"]

_NEEDED = (NODES, PODS, BUDGETS, CLASSES, CLAIMS, VOLUMES, *WEBHOOKS, *WORKLOADS.values())
_NEEDED_FOR_ML = (RUN_JOBS, QUOTAS)


class Situation:
    """The nodes, their pods, etcd and the load balancers. Raises InfraError if the API did not tell them."""

    def __init__(self, platform: Platform, seen: Observation) -> None:
        if any(seen.api.value(probe) is None for probe in _NEEDED):
            raise no_api("what the nodes run", seen)
        self.platform, self.seen, cluster = platform, seen, platform.cluster
        self.cluster = cluster
        self.nodes = nodes_in(seen.api)
        self.pods = pods_in(seen.api)
        has_ml_work = any(ID in pod.labels or ENDPOINT in pod.labels for pod in self.pods)
        if has_ml_work and any(seen.api.value(probe) is None for probe in _NEEDED_FOR_ML):
            raise no_api("the runs and the quotas", seen)
        self.runs = Runs(seen.api, self.pods)
        self.quotas = [Object(one) for one in seen.api.value(QUOTAS) or ()]
        self.budgets = [Budget(one) for one in seen.api.value(BUDGETS) or ()]
        self.workloads = {
            (kind, one.full_name): one
            for kind, probe in WORKLOADS.items()
            for one in map(Workload, seen.api.value(probe) or ())
        }
        self.claims = state_of(seen.api).claims
        self.maintenance = {name: node.maintenance for name, node in self.nodes.items() if node.maintenance}
        lists = {master.name: found for master in cluster.hosts.masters if (found := members_of(seen.of(master.name)))}
        self.voters = [member for member in next(iter(lists.values()), ()) if not member.is_learner]
        self.working = [cluster.host_named(name) for name in lists if name not in self.maintenance]
        """The masters whose etcd member responds, without those in maintenance: these may be switched off any time."""

    def is_ready(self, name: str) -> bool:
        return name in self.nodes and self.nodes[name].is_ready

    def is_busy(self, host: Host) -> bool:
        """Whether it runs Jobs that a drain would wait for."""
        return any(pod.node == host.name and pod.is_movable and self.runs.is_waited_for(pod) for pod in self.pods)

    def usable_nodes(self, without: Collection[str]) -> list[Node]:
        others = (node for node in self.nodes.values() if node.name not in without)
        return [node for node in others if node.is_ready and not node.is_cordoned]

    def responding(self, hosts: Iterable[Host]) -> tuple[Host, ...]:
        return tuple(host for host in hosts if host.name in self.seen.facts)

    def places(self, leaving: Collection[Host]) -> list[Host]:
        """The nodes that take ordinary pods while these hosts are away."""
        others = (host for host in self.cluster.pod_nodes or self.cluster.hosts.masters if host not in leaving)
        return [host for host in others if self.is_ready(host.name) and not self.nodes[host.name].is_cordoned]

    def emptiest(self, nodes: Iterable[str], namespaces: Collection[str]) -> str:
        """The node with the fewest volumes: of these namespaces, so that replicas stay apart, then of all."""

        def load(node: str) -> tuple[int, int]:
            there = [one for one in self.claims if one.node == node]
            return sum(one.namespace in namespaces for one in there), len(there)

        return min(nodes, key=load)

    def drainer(self, host: Host, turn: int = 0) -> Host:
        """The master that drains this node: another one if there is one. `turn` spreads a round over the masters."""
        others = [master for master in self.working if master != host]
        fallback = self.cluster.host_named(self.seen.api_host or self.cluster.hosts.masters[0].name)
        return others[turn % len(others)] if others else fallback


def situation_probes(cluster: Cluster) -> ProbesByHost:
    return {
        API: frozenset((*_NEEDED, *_NEEDED_FOR_ML)),
        **{master.name: frozenset({MEMBERS, CLUSTER_CA}) for master in cluster.hosts.masters},
        **{lb.name: frozenset({HAPROXY, KEEPALIVED}) for lb in cluster.hosts.lb},
    }


def look(platform: Platform, hosts: Iterable[Host] = (), more: ProbesByHost | None = None) -> Situation:
    """Observes the masters, the load balancers and `hosts`. Raises InfraError without an API."""
    probes = merged(
        {host.name: frozenset({CLUSTER_CA, foreign_work_probe()}) for host in hosts},
        merged(situation_probes(platform.cluster), more or {}),
    )
    return Situation(platform, platform.look(probes))
