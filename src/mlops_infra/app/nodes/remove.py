"""`workers remove`, `masters remove`: a node leaves the cluster and cluster.yaml, and its host is cleared."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path
from typing import Literal

from mlops_infra.app.follow_up import plan_follow_up
from mlops_infra.app.nodes.departure import (
    Departing,
    Departure,
    Edit,
    check_dead,
    concerns,
    plan_departure,
    with_left_claims,
)
from mlops_infra.app.outage.guards import foreign_platform, obstacles, refuse_obstacles
from mlops_infra.app.outage.leaving import Allowed, Leaving
from mlops_infra.app.outage.situation import Situation, look
from mlops_infra.app.platform import Platform
from mlops_infra.errors import UsageError
from mlops_infra.kube.node import Node
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.edit import edited_text, remove_value, set_value
from mlops_infra.model.load import load_text
from mlops_infra.model.sections.hosts import Host
from mlops_infra.operations.service import Reason
from mlops_infra.phases.addon.capabilities import KeepsData
from mlops_infra.phases.addon.registry import having

__all__ = ["RemoveNode"]


@dataclass(frozen=True, slots=True)
class RemoveNode(Departing):
    """`group`: in `hosts` of cluster.yaml. The node may be in the cluster only, or dead."""

    name: str
    group: Literal["masters", "workers"]
    allowed: Allowed
    volumes_to: str = ""
    is_for_good = True

    @property
    def question(self) -> str:
        return f"Remove {self.name}?"

    def plan(self, platform: Platform) -> Departure:
        """Raises UsageError for an unknown name, InfraError if the cluster would be lost."""
        config, cluster = platform.context.site.config, platform.cluster
        if self.name not in {host.name for host in cluster.all_hosts}:
            return self._undeclared(platform)
        self._check_group(cluster)
        host = cluster.host_named(self.name)
        now = look(platform, [host])
        check_dead(
            now, self.name, f"Run this again in a minute. If it works: mlops-infra hosts ping --limit {self.name}"
        )
        if cluster.hosts.masters == (host,):
            refuse_obstacles(obstacles(Leaving(now, [host], Reason.REMOVAL, self.allowed)))
        rest = tuple(one for one in getattr(cluster.hosts, self.group) if one != host)
        edit = _with_kept_settings(
            Edit(cluster.with_hosts(**{self.group: rest}), self._edit, f"{self.name} was removed"), cluster
        )
        # Raises ConfigProblems where the rest of the file needs this host.
        edited_text(config, edit.write)
        return self._departure(now, host, edit)

    # ------------------------------------------------------------------------------------------------------------

    def _departure(self, now: Situation, host: Host, edit: Edit | None) -> Departure:
        resets = _can_be_reset(now, self.name)
        return plan_departure(now, host, self.allowed, edit, resets=resets, volumes_to=self.volumes_to)

    def _undeclared(self, platform: Platform) -> Departure:
        """A node that is in the cluster only, or one of which an interrupted run has left settings on other hosts."""
        now = look(platform)
        if (node := now.nodes.get(self.name)) is not None:
            platform = platform.with_cluster(_with_node(platform.cluster, node))
            self._check_group(platform.cluster)
            now = look(platform, [host := platform.cluster.host_named(self.name)])
            check_dead(
                now, self.name, "Put the host back into cluster.yaml with its `ssh` settings, then run this again."
            )
            return self._departure(now, host, None)
        follow_up = plan_follow_up(platform)
        rest = with_left_claims(Departure(self.name, follow_up.plan, platform, follow_up), now, self.allowed)
        if not rest.left_behind and not concerns(follow_up.plan, self.name):
            names = ", ".join(host.name for host in getattr(platform.cluster.hosts, self.group))
            raise UsageError(
                f"There is no node {self.name}, in cluster.yaml or in the cluster",
                remedy=f"The {self.group} are {names or 'none'}.",
            )
        return rest

    def _check_group(self, cluster: Cluster) -> None:
        role = cluster.role(self.name)
        if role == "lb":
            raise UsageError(f"{self.name} is a load balancer", remedy="Take it out of cluster.yaml: mlops-infra up")
        if self.group != f"{role}s":
            raise UsageError(f"{self.name} is a {role}", remedy=f"mlops-infra {role}s remove {self.name}")

    def _place(self, config: Path) -> int | None:
        """The position in the file."""
        hosts = getattr(load_text(config.read_text("utf-8-sig"), config, strict=False).cluster.hosts, self.group)
        return next((place for place, host in enumerate(hosts) if host.name == self.name), None)

    def _edit(self, config: Path) -> None:
        place = self._place(config)
        if place is not None:
            remove_value(config, ("hosts", self.group, place))


def _with_kept_settings(edit: Edit, before: Cluster) -> Edit:
    """The edit, which also writes down the defaults of add-ons that must not follow the number of nodes."""
    after = edit.cluster
    kept = {addon.name: addon.kept_settings(before, after) for addon in having(KeepsData, after)}
    values = {(name, key): value for name, own in kept.items() for key, value in own.items()}

    def write(config: Path) -> None:
        for keys, value in values.items():
            set_value(config, keys, value)
        edit.write(config)

    sections = {name: getattr(after, name).model_copy(update=own) for name, own in kept.items()}
    note = "".join(f", and `{'.'.join(keys)}` is {value}" for keys, value in values.items())
    return Edit(after.model_copy(update=sections), write, edit.note + note) if values else edit


def _can_be_reset(now: Situation, name: str) -> bool:
    """Whether its machine responds, and has not become part of another platform."""
    return name in now.seen.facts and not any(foreign_platform(now.cluster, now.seen, name))


def _with_node(cluster: Cluster, node: Node) -> Cluster:
    """The platform with a node that cluster.yaml does not have. It is reached like the other hosts."""
    addresses = node.status.get("addresses", ())
    address = next((one["address"] for one in addresses if one["type"] == "InternalIP"), node.name)
    hosts = (*getattr(cluster.hosts, node.group), Host(name=node.name, address=address))
    return cluster.with_hosts(**{node.group: hosts})
