"""`masters replace`: another machine, or another address, takes the place of a master."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, replace
from pathlib import Path

from mlops_infra.app.follow_up import plan_follow_up
from mlops_infra.app.nodes.departure import (
    Departing,
    Departure,
    Edit,
    check_dead,
    concerns,
    plan_departure,
)
from mlops_infra.app.outage.guards import foreign_platform
from mlops_infra.app.outage.leaving import Allowed
from mlops_infra.app.outage.situation import Situation, look
from mlops_infra.app.platform import Platform
from mlops_infra.app.site.context import SiteContext
from mlops_infra.app.trust import Trusted
from mlops_infra.core import Command, HostProblem
from mlops_infra.engine.observation import is_api_probe
from mlops_infra.errors import InfraError, UsageError
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.edit import edited_text, set_value
from mlops_infra.model.load import load_text
from mlops_infra.operations.evidence import evidence, evidence_probes
from mlops_infra.operations.removal import members_of
from mlops_infra.phases.kubeadm.undeclared import undeclared_findings

__all__ = ["ReplaceMaster"]

_BOOT = Command("boot", "cat /proc/sys/kernel/random/boot_id")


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
        if len(names) == 1:
            raise _only_master(platform.cluster)
        old, edit = platform, None
        if self.address not in ("", platform.cluster.host_named(self.name).address):
            # Raises ConfigProblems for an address that cannot be.
            config = platform.context.site.config
            edited_text(config, self._edit)
            platform = platform.with_cluster(_moved(platform.cluster, self.name, self.address))
            edit = Edit(platform.cluster, self._edit, f"the address of {self.name} is {self.address}")
        self._check_key(platform)
        now = self._look(platform)
        if self.name not in now.seen.facts:
            raise _silent(self.name, next((p for p in now.seen.problems if p.host == self.name), None))
        for brief, _ in foreign_platform(platform.cluster, now.seen, self.name):
            address = platform.cluster.host_named(self.name).address
            raise InfraError(
                f"nothing was replaced: the machine at {address} is not for this platform",
                details=brief,
                remedy="Check the address. To use that machine, uninstall its platform from it first.",
            )
        found = evidence(now.seen.of(self.name), self.name, "kubeadm-join")
        is_bare = found.nothing and not found.interrupted
        if not is_bare and not self.reset:
            works = now.is_ready(self.name) and members_of(now.seen.of(self.name)) is not None
            # The machine of an earlier run, which has edited the file: `up` finishes its join and what follows.
            if edit is None and (found.interrupted or works):
                rest = plan_follow_up(platform)
                if found.interrupted or concerns(rest.plan, self.name):
                    return Departure(self.name, rest.plan, platform, rest)
            raise _in_use(self.name, works=works)
        if edit is not None and (living := self._old_machine(old, now, is_bare=is_bare)):
            now, is_bare = living, False
        planned = plan_departure(now, now.cluster.host_named(self.name), self.allowed, edit, resets=not is_bare)
        # It joins with what kubeadm knows. A bad edit of its own manifests may be why it is replaced.
        follow_up = planned.follow_up
        others = {name: facts for name, facts in follow_up.seen.facts.items() if name != self.name}
        lasting = (one for one in follow_up.refusals if not (one.host == self.name and one.ends_with_reset))
        refusals = (*lasting, *undeclared_findings(platform.cluster, others, follow_up.seen.api))
        return replace(planned, follow_up=replace(follow_up, refusals=tuple(dict.fromkeys(refusals))))

    # ------------------------------------------------------------------------------------------------------------

    def _look(self, platform: Platform) -> Situation:
        probes = evidence_probes(self.name, "kubeadm-join") | {_BOOT}
        return look(platform, more={self.name: frozenset(probe for probe in probes if not is_api_probe(probe))})

    def _old_machine(self, platform: Platform, new: Situation, *, is_bare: bool) -> Situation | None:
        """The platform at the old address, if a machine there has to be reset: two kubelets must not share a name.

        `new`: with the new address. Raises InfraError where the old machine may run, and cannot be reset.
        """
        boot = new.seen.of(self.name).value(_BOOT)
        if boot and self.name in new.nodes and new.nodes[self.name].info.get("bootID") == boot.stdout.strip():
            return None  # it is the same machine
        now = self._look(platform)
        check_dead(now, self.name, "Switch the old machine off, and run this again in a minute.")
        if self.name not in now.seen.facts or evidence(now.seen.of(self.name), self.name, "kubeadm-join").nothing:
            return None
        if not self.reset or not is_bare:
            raise InfraError(
                f"nothing was replaced: its old machine at {platform.cluster.host_named(self.name).address} still runs",
                host=self.name,
                cause="" if is_bare else "The new one has files of a master too, and only one of them can be reset.",
                remedy="To drain and reset that machine first, add --allow-reset."
                if is_bare
                else "Switch the old machine off, and run this again in a minute.",
            )
        return now

    def _edit(self, config: Path) -> None:
        masters = load_text(config.read_text("utf-8-sig"), config, strict=False).cluster.hosts.masters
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


def _only_master(cluster: Cluster) -> InfraError:
    remedy = "Give a new machine its address, and run: mlops-infra backup restore"
    if cluster.can_move:
        remedy = (
            "If it has a new address, write that into cluster.yaml, and run `mlops-infra hosts trust` and "
            "`mlops-infra masters move`. To bring the platform to a new machine: mlops-infra backup restore"
        )
    return InfraError(
        "nothing was replaced: it is the only master",
        host=cluster.hosts.masters[0].name,
        cause="A new master gets the cluster's data from the other masters.",
        remedy=remedy,
    )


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
