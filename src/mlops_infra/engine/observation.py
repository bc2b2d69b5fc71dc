"""The observed state of a platform: facts by host, the answers of the API, and hosts that could not be observed."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace
from typing import Any

from mlops_infra.core import (
    API,
    Absent,
    ApiList,
    ApiObject,
    Facts,
    HostProblem,
    Phase,
    Probe,
    Stat,
    Step,
    Unknown,
)
from mlops_infra.resources.removals import MANIFEST

__all__ = [
    "ADMIN_KUBECONFIG",
    "ETCD_MANIFEST",
    "MANIFEST",
    "Observation",
    "ProbeSet",
    "all_steps",
    "is_api_probe",
    "known",
    "probe_set",
    "step_probes",
]

ADMIN_KUBECONFIG = Stat("/etc/kubernetes/admin.conf")
"""Exists on masters that can query the API. kubeadm writes it."""
ETCD_MANIFEST = Stat("/etc/kubernetes/manifests/etcd.yaml")
"""Exists on masters that run an etcd member."""


def is_api_probe(probe: Probe[Any]) -> bool:
    return isinstance(probe, ApiObject | ApiList)


def known(facts: Facts, probes: Iterable[Probe[Any]]) -> bool:
    """Whether at least one of these probes has an answer. True if `probes` is empty.

    Beside probes of the API, others do not count: a master answers a command also while its API server is down.
    """
    queries = list(probes)
    queries = [probe for probe in queries if is_api_probe(probe)] or queries
    return not queries or any(not isinstance(facts.answer(p), Unknown) for p in queries)


def step_probes(step: Step) -> frozenset[Probe[Any]]:
    """All probes of the resources and operations of a step."""
    queries: set[Probe[Any]] = set()
    for resource in step.resources:
        queries |= resource.probes()
    for operation in step.operations:
        queries |= operation.probes
    return frozenset(queries)


@dataclass(frozen=True, slots=True)
class ProbeSet:
    """The probes of a run: by host, and those for the Kubernetes API."""

    hosts: Mapping[str, frozenset[Probe[Any]]]
    api: frozenset[Probe[Any]]


def probe_set(steps: Iterable[Step], hosts: Iterable[str], masters: Iterable[str]) -> ProbeSet:
    """The probes of `steps`, by host. The manifest of every host is read too."""
    by_host: dict[str, set[Probe[Any]]] = {host: {MANIFEST} for host in hosts}
    for master in masters:
        if master in by_host:
            by_host[master] |= {ADMIN_KUBECONFIG, ETCD_MANIFEST}
    api: set[Probe[Any]] = set()
    for step in steps:
        for probe in step_probes(step):
            if step.host == API or is_api_probe(probe):
                api.add(probe)
            elif step.host in by_host:
                by_host[step.host].add(probe)
    return ProbeSet({host: frozenset(queries) for host, queries in by_host.items()}, frozenset(api))


@dataclass(frozen=True, slots=True)
class Observation:
    """`facts`: answers by host. `api`: answers of the Kubernetes API.

    `api_host`: the master that queried the API; None if no API server responds.
    """

    facts: Mapping[str, Facts]
    api: Facts = field(default_factory=Facts)
    api_host: str | None = None
    problems: tuple[HostProblem, ...] = ()

    def of(self, host: str) -> Facts:
        """The facts for a step on `host` (or `API`): those of the host, and those of the API."""
        if host == API:
            return self.api
        return self.facts.get(host, Facts()).merged({p: a for p, a in self.api.items() if is_api_probe(p)})

    def etcd_members(self, masters: Iterable[str]) -> frozenset[str]:
        """Reachable masters that run an etcd member."""
        return frozenset(m for m in masters if self._may_have(m, ETCD_MANIFEST))

    def has_control_plane(self, masters: Iterable[str]) -> bool:
        return any(self._may_have(m, ADMIN_KUBECONFIG) for m in masters)

    def with_facts(self, host: str, newer: Mapping[Probe[Any], Any]) -> Observation:
        """A copy in which `host` (or the API) has newer answers."""
        if host == API:
            return replace(self, api=self.api.merged(newer))
        merged = self.facts.get(host, Facts()).merged(newer)
        return replace(self, facts={**self.facts, host: merged})

    def _may_have(self, host: str, file: Stat) -> bool:
        """A file whose `stat` has failed was there a moment before."""
        return not isinstance(self.facts.get(host, Facts()).answer(file), Absent | Unknown)


def all_steps(phases: Iterable[Phase]) -> tuple[Step, ...]:
    return tuple(step for phase in phases for step in phase.steps)
