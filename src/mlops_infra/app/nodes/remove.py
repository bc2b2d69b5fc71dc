"""`workers remove`, `masters remove`: a node leaves the cluster and cluster.yaml, and its host is cleared."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, Literal

from mlops_infra.app.change import Person
from mlops_infra.app.nodes.departure import (
    Allowed,
    Departed,
    Departure,
    concerns,
    depart,
    is_ready,
    look,
    nodes_of,
    plan_departure,
)
from mlops_infra.app.platform import Platform
from mlops_infra.errors import InfraError, UsageError
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.edit import edited_text, remove_value
from mlops_infra.model.load import load_text
from mlops_infra.model.sections.hosts import Host
from mlops_infra.phases.nodes import group_of

__all__ = ["RemoveNode"]


@dataclass(frozen=True, slots=True)
class RemoveNode:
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
        seen, pending = look(platform, self.name)
        node = nodes_of(seen).get(self.name)
        if not is_declared:
            if node is None:
                return self._rest(platform)
            orphan = _with_node(declared, self.name, node)
            self._check_group(orphan)
            platform.context = replace(platform.context, cluster=orphan)
            seen = replace(platform.observe(), api=seen.api)
        host = platform.cluster.host_named(self.name)
        responds = self.name in seen.facts
        if not responds and is_ready(node):
            problem = next((p for p in seen.problems if p.host == self.name), None)
            raise InfraError(
                "it does not respond over SSH, but its kubelet did a moment ago",
                host=self.name,
                details=problem.brief if problem else "",
                cause="The host failed within the last minute, or only the login does not work.",
                remedy=f"Run this again in a minute. If the host works: mlops-infra hosts ping --limit {self.name}"
                if is_declared
                else "Put the host back into cluster.yaml with its `ssh` settings, then run this again.",
            )
        planned = plan_departure(platform, host, seen, pending, self.allowed, resets=responds)
        if is_declared:
            # Raises ConfigProblems where the rest of the file needs this host.
            load_text(edited_text(config, self._edit), config)
        return planned

    def is_needed(self, planned: Departure) -> bool:
        del planned
        return True

    def refuse(self, planned: Departure) -> None:
        planned.refuse()

    def apply(self, platform: Platform, person: Person, planned: Departure) -> Departed:
        is_declared = self._place(platform.context.site.config) is not None
        return depart(platform, person, planned, self._edit if is_declared else None, f"{self.name} was removed")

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
        return Departure(self.name, plan)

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


def _with_node(cluster: Cluster, name: str, node: Mapping[str, Any]) -> Cluster:
    """The platform with a node that cluster.yaml does not have. It is reached like the other hosts."""
    addresses = node.get("status", {}).get("addresses", ())
    address = next((one["address"] for one in addresses if one["type"] == "InternalIP"), name)
    group = group_of(node)
    hosts = (*getattr(cluster.hosts, group), Host(name=name, address=address))
    return cluster.with_hosts(**{group: hosts})
