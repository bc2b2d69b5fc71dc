"""What the checks judge: one observation of hosts and API, the plan made from it, and what the workstation reaches."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from datetime import datetime
from statistics import median
from typing import Any

from mlops_infra.core import Absent, Change, Facts, HostProblem, Phase, Plan, Probe, System, Unknown, Unreadable
from mlops_infra.doctor.outside import Reply
from mlops_infra.engine.observation import Observation
from mlops_infra.model.cluster import Cluster
from mlops_infra.phases.lifecycle.outage import maintained

__all__ = ["KnownBackup", "Local", "View"]


@dataclass(frozen=True, slots=True)
class KnownBackup:
    """A backup bundle; `path` can also name the master that reported it."""

    path: str
    at: datetime


@dataclass(frozen=True, slots=True)
class Local:
    """What the workstation knows. `warnings`: key of cluster.yaml and message, as `validate` reports them.

    If only one key decrypts the backups, and it has no known copy, `lone_key` is its file on this workstation. If this
    workstation lacks it, `absent_key` is its public key instead.
    """

    warnings: tuple[tuple[str, str], ...] = ()
    backups: tuple[KnownBackup, ...] = ()
    lone_key: str = ""
    absent_key: str = ""


@dataclass(frozen=True, slots=True)
class View:
    """`plan` is None if there is none; `no_plan` says why. `limit`: the hosts of --limit, empty for all.

    `phases`: those that the plan was made from.
    """

    cluster: Cluster
    observation: Observation
    now: datetime
    plan: Plan | None = None
    no_plan: str = ""
    outside: tuple[Reply, ...] = ()
    local: Local = field(default_factory=Local)
    limit: tuple[str, ...] = ()
    phases: tuple[Phase, ...] = ()

    def facts(self, host: str) -> Facts:
        return self.observation.facts.get(host, Facts())

    def responded(self, host: str) -> bool:
        """Whether the host responded during the observation."""
        return host in self.observation.facts

    @property
    def hosts(self) -> tuple[str, ...]:
        """The hosts to check, in the order of cluster.yaml."""
        return tuple(h.name for h in self.cluster.all_hosts if not self.limit or h.name in self.limit)

    @property
    def maintenance(self) -> Mapping[str, str]:
        """The nodes whose machines are in maintenance, and since when."""
        return maintained(self.cluster, self.observation.facts, self.observation.api)

    def problem(self, host: str) -> HostProblem | None:
        """Why the host could not be reached or used."""
        return next((p for p in self.observation.problems if p.host == host), None)

    def changes(self, host: str) -> Iterator[Change]:
        """What `up` would change on the host."""
        for step in self.plan.steps if self.plan else ():
            if step.id.host == host:
                yield from step.changes

    @property
    def has_api(self) -> bool:
        return self.observation.api_host is not None

    @property
    def a_master(self) -> str:
        """A master to run kubectl on: the one that responded for the API, else one that responded, else the first."""
        masters = [m.name for m in self.cluster.hosts.masters]
        return self.observation.api_host or next((m for m in masters if self.responded(m)), masters[0])

    def answer(self, host: str, probe: Probe[Any]) -> Any:
        """The result of a probe on a host: a value, Absent, Unreadable or Unknown."""
        return self.facts(host).answer(probe)

    def api(self, probe: Probe[Any]) -> Any:
        """The result of a probe of the API: a value or Absent; None if the API did not respond."""
        answer: Any = self.observation.api.answer(probe)
        return None if isinstance(answer, Unknown | Unreadable) or not self.has_api else answer

    def objects(self, probe: Probe[tuple[Mapping[str, Any], ...]], kind: str) -> tuple[Mapping[str, Any], ...] | None:
        """The objects of one kind in a list of several kinds; None if the API did not respond."""
        listed = self.api(probe)
        if listed is None or isinstance(listed, Absent):
            return None
        return tuple(one for one in listed if one.get("kind") == kind)

    @property
    def clock_offsets(self) -> Mapping[str, float]:
        """Seconds by which each host's clock is ahead of the median of all; empty with fewer than three hosts."""
        clocks = {h: s.clock for h, f in self.observation.facts.items() if (s := f.value(System())) is not None}
        if len(clocks) < 3:
            return {}
        middle = median(clocks.values())
        return {host: clock - middle for host, clock in clocks.items()}
