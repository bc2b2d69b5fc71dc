"""`masters replace`: another machine, or another address, takes the place of a master."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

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
from mlops_infra.app.platform import Platform
from mlops_infra.app.site.context import SiteContext
from mlops_infra.app.trust import Trusted
from mlops_infra.core import HostProblem
from mlops_infra.errors import InfraError, UsageError
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.edit import edited_text, set_value
from mlops_infra.model.load import load_text
from mlops_infra.operations.evidence import evidence
from mlops_infra.operations.removal import members_of

__all__ = ["ReplaceMaster"]


@dataclass(frozen=True, slots=True)
class ReplaceMaster(Departing):
    """`address`: the new one for cluster.yaml; empty to keep it. `trust`: shows the key of the machine, asks, pins it.

    `reset`: a machine that still has the files of a master is cleared first.
    """

    name: str
    address: str
    allowed: Allowed
    trust: Callable[[SiteContext], Trusted]
    reset: bool = False

    @property
    def question(self) -> str:
        return f"Replace {self.name}?"

    def plan(self, platform: Platform) -> Departure:
        """Raises UsageError for a name that is not a master's, InfraError if no machine responds at the address, or the
        cluster would be lost."""
        names = [host.name for host in platform.cluster.hosts.masters]
        if self.name not in names:
            raise UsageError(f"There is no master {self.name}", remedy=f"The masters are {', '.join(names)}.")
        before = platform
        moves = self.address not in ("", platform.cluster.host_named(self.name).address)
        if moves:
            # Raises ConfigProblems for an address that cannot be.
            config = platform.context.site.config
            load_text(edited_text(config, self._edit), config)
            platform = platform.with_cluster(_moved(platform.cluster, self.name, self.address))
        self._check_key(platform)
        now, pending = survey(platform)
        seen = now.seen
        if self.name not in seen.facts:
            raise _silent(self.name, next((p for p in seen.problems if p.host == self.name), None))
        found = evidence(seen.of(self.name), self.name, "kubeadm-join")
        is_bare = found.nothing and not found.interrupted
        if not is_bare and not self.reset:
            works = now.is_ready(self.name) and members_of(seen.of(self.name)) is not None
            # The machine of an earlier run, which has edited the file: `up` finishes its join and what follows.
            if not moves and (found.interrupted or (works and concerns(pending, self.name))):
                return Departure(self.name, pending, platform)
            raise _in_use(self.name, works=works)
        if moves and is_bare and (old := self._old_machine(before)):
            return old
        host = platform.cluster.host_named(self.name)
        return plan_departure(platform, host, now, pending, self.allowed, resets=not is_bare)

    def apply(self, platform: Platform, person: Person, planned: Departure) -> Departed:
        edit = self._edit if self.address else None
        return depart(person, planned, edit, f"the address of {self.name} is {self.address}")

    # ------------------------------------------------------------------------------------------------------------

    def _old_machine(self, platform: Platform) -> Departure | None:
        """How the machine at the old address leaves; None if it is dead or bare. Two kubelets must not share a name."""
        now, pending = survey(platform)
        check_dead(now, self.name, "Switch the old machine off, and run this again in a minute.")
        if self.name not in now.seen.facts or evidence(now.seen.of(self.name), self.name, "kubeadm-join").nothing:
            return None
        host = platform.cluster.host_named(self.name)
        if not self.reset:
            raise InfraError(
                f"nothing was replaced: its old machine at {host.address} still runs",
                host=self.name,
                remedy="To drain and reset that machine first, add --allow-reset.",
            )
        return plan_departure(platform, host, now, pending, self.allowed, resets=True)

    def _edit(self, config: Path) -> None:
        masters = load_text(config.read_text("utf-8-sig"), config).cluster.hosts.masters
        place = next(place for place, host in enumerate(masters) if host.name == self.name)
        set_value(config, ("hosts", "masters", place, "address"), self.address)

    def _check_key(self, platform: Platform) -> None:
        """Shows the host key of the new machine, asks, and pins it. Must run before the first connection."""
        done = self.trust(platform.context)
        if done.unreachable:
            raise _silent(self.name, None)
        if done.refused:
            raise InfraError(
                "it has another host key than cluster.yaml",
                host=self.name,
                cause="`host_key` in its `ssh` section is the key of the old machine.",
                remedy="Set the new fingerprint there, or remove the line.",
            )
        platform.transport.read_keys_again()


def _moved(cluster: Cluster, name: str, address: str) -> Cluster:
    masters = tuple(
        host.model_copy(update={"address": address}) if host.name == name else host for host in cluster.hosts.masters
    )
    return cluster.with_hosts(masters=masters)


def _silent(name: str, problem: HostProblem | None) -> InfraError:
    return InfraError(
        "its new machine cannot be used: nothing was changed",
        host=name,
        details=problem.brief if problem else "",
        cause=problem.cause if problem else "It is off, or has another address.",
        remedy=(problem.remedy if problem else "")
        or f"Start it, or give its address with --address. Without a new machine: mlops-infra masters remove {name}",
    )


def _in_use(name: str, *, works: bool) -> InfraError:
    return InfraError(
        f"nothing was replaced: its machine {'works as a master' if works else 'still has the files of a master'}",
        host=name,
        cause="" if works else "It is the old machine, and mlops-infra doctor may repair it.",
        remedy="To reset this machine and let it join again, add --allow-reset.",
    )
