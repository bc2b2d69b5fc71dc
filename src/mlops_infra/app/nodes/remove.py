"""`workers remove`, `masters remove`: a node leaves the cluster and cluster.yaml, and its host is cleared."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path
from typing import Literal

from mlops_infra.app.change import Person
from mlops_infra.app.nodes.departure import (
    Departed,
    Departing,
    Departure,
    check_dead,
    concerns,
    depart,
    plan_departure,
    survey,
)
from mlops_infra.app.nodes.guards import Allowed
from mlops_infra.app.nodes.situation import look
from mlops_infra.app.platform import Platform
from mlops_infra.errors import UsageError
from mlops_infra.kube.node import Node
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.edit import edited_text, remove_value
from mlops_infra.model.load import load_text
from mlops_infra.model.sections.hosts import Host

__all__ = ["RemoveNode"]


@dataclass(frozen=True, slots=True)
class RemoveNode(Departing):
    """`group`: in `hosts` of cluster.yaml. The node may be in the cluster only, or dead."""

    name: str
    group: Literal["masters", "workers"]
    allowed: Allowed

    @property
    def question(self) -> str:
        return f"Remove {self.name}?"

    def plan(self, platform: Platform) -> Departure:
        """Raises UsageError for an unknown name, InfraError if the cluster would be lost."""
        config, declared = platform.context.site.config, platform.cluster
        is_declared = self.name in {host.name for host in declared.all_hosts}
        if is_declared:
            self._check_group(declared)
        now, pending = survey(platform)
        remedy = f"Run this again in a minute. If the host works: mlops-infra hosts ping --limit {self.name}"
        if not is_declared:
            if self.name not in now.nodes:
                return self._rest(platform)
            platform = platform.with_cluster(_with_node(declared, now.nodes[self.name]))
            self._check_group(platform.cluster)
            now = look(platform, [platform.cluster.host_named(self.name)])
            remedy = "Put the host back into cluster.yaml with its `ssh` settings, then run this again."
        check_dead(now, self.name, remedy)
        host = platform.cluster.host_named(self.name)
        planned = plan_departure(platform, host, now, pending, self.allowed, resets=self.name in now.seen.facts)
        if is_declared:
            # Raises ConfigProblems where the rest of the file needs this host.
            load_text(edited_text(config, self._edit), config)
        return planned

    def apply(self, platform: Platform, person: Person, planned: Departure) -> Departed:
        is_declared = self._place(platform.context.site.config) is not None
        return depart(person, planned, self._edit if is_declared else None, f"{self.name} was removed")

    # ------------------------------------------------------------------------------------------------------------

    def _rest(self, platform: Platform) -> Departure:
        """An interrupted run may have come this far: others still have settings of the node."""
        plan = platform.plan().plan
        if not concerns(plan, self.name):
            names = ", ".join(host.name for host in getattr(platform.cluster.hosts, self.group))
            raise UsageError(
                f"There is no node {self.name}, in cluster.yaml or in the cluster",
                remedy=f"The {self.group} are {names or 'none'}.",
            )
        return Departure(self.name, plan, platform)

    def _check_group(self, cluster: Cluster) -> None:
        role = cluster.role(self.name)
        if role == "lb":
            raise UsageError(f"{self.name} is a load balancer", remedy="Take it out of cluster.yaml: mlops-infra up")
        if self.group != f"{role}s":
            raise UsageError(f"{self.name} is a {role}", remedy=f"mlops-infra {role}s remove {self.name}")

    def _place(self, config: Path) -> int | None:
        """The position in the file."""
        hosts = getattr(load_text(config.read_text("utf-8-sig"), config).cluster.hosts, self.group)
        return next((place for place, host in enumerate(hosts) if host.name == self.name), None)

    def _edit(self, config: Path) -> None:
        place = self._place(config)
        if place is not None:
            remove_value(config, ("hosts", self.group, place))


def _with_node(cluster: Cluster, node: Node) -> Cluster:
    """The platform with a node that cluster.yaml does not have. It is reached like the other hosts."""
    addresses = node.status.get("addresses", ())
    address = next((one["address"] for one in addresses if one["type"] == "InternalIP"), node.name)
    hosts = (*getattr(cluster.hosts, node.group), Host(name=node.name, address=address))
    return cluster.with_hosts(**{node.group: hosts})
