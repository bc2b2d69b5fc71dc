"""What a command asks for, and the steps of a platform that it means."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from mlops_infra.core import API, OperationState, Phase, Probe, Step, StepId, closure_of
from mlops_infra.engine.observation import Observation
from mlops_infra.engine.selection import Selection
from mlops_infra.errors import UsageError
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.omitted import Values
from mlops_infra.phases.lb import phase as lb
from mlops_infra.phases.passes.waits import READY

__all__ = ["ProbesByHost", "Request", "check_names", "merged", "scope", "selected_phases", "without_hosts"]

ProbesByHost = Mapping[str, frozenset[Probe[Any]]]
"""What to query, by host name; `API` for the Kubernetes API."""


@dataclass(frozen=True, slots=True)
class Request:
    """What a command works on: which file, and how much of the platform.

    `phases`: names of phases, which bring what they need with them; None for all. `limit`: names of hosts.
    `adopt`: a cluster that mlops-infra did not build may be taken over. `replace`: names of hosts whose settings may be
    replaced although somebody else made them. `upgrade`: names in `versions` of components that may get a newer
    version; all others keep the one that runs. `allow_readdress`: Services may lose their address.
    `allow_log_loss`: a log store may be deleted with its lines. `allow_data_loss`: so may claims, namespaces and CRDs.
    `allow_result_loss`: files of runs that wait on a node may be deleted or stranded.
    `allow_pod_loss`, `evict_jobs`: for the drains that new policies of the kubelet's managers need.
    `overwrite`: a stale cluster.yaml is applied. `allow_downgrade`: components that may get an older version.
    `drop_recipient`: public keys that new backups are not for. `rotate`: generated secrets that get a new value.
    `preview`: plans are only shown. Nothing is created on this machine, and fixed texts stand in for new secrets.
    `restores`: part of a restore, which no mistake in the file's values, rules or dashboards stops.
    `follows`: the `up` after an upgrade or a removal. Like a restore it leaves the user's add-ons as they are.
    """

    config: Path
    lab: bool = False
    limit: tuple[str, ...] = ()
    phases: frozenset[str] | None = None
    adopt: bool = False
    replace: tuple[str, ...] = ()
    upgrade: frozenset[str] = frozenset()
    allow_readdress: bool = False
    allow_log_loss: bool = False
    allow_data_loss: bool = False
    overwrite: bool = False
    allow_downgrade: tuple[str, ...] = ()
    drop_recipient: tuple[str, ...] = ()
    rotate: tuple[str, ...] = ()
    preview: bool = False
    restores: bool = False
    follows: bool = False
    allow_result_loss: bool = False
    allow_pod_loss: bool = False
    evict_jobs: bool = False
    running: Values | None = None
    """The values of a bundle, which replace those of the masters."""

    @property
    def sections(self) -> frozenset[str] | None:
        """The sections of cluster.yaml that a partial run applies on all hosts, or None for a whole run."""
        return frozenset() if self.limit else self.phases

    @property
    def has_addons(self) -> bool:
        return not (self.restores or self.follows) and (self.phases is None or "addons" in self.phases)


def check_names(cluster: Cluster, given: Iterable[str], option: str = "") -> None:
    """Raises UsageError for a name that no host has. `option`: where it was given; empty for an argument."""
    names = [host.name for host in cluster.all_hosts]
    for name in given:
        if name not in names:
            brief = f"{option} {name}: there is no such host" if option else f"There is no host {name}"
            raise UsageError(brief, remedy=f"There are {', '.join(names)}.")


def merged(one: ProbesByHost, other: ProbesByHost) -> dict[str, frozenset[Probe[Any]]]:
    return {host: one.get(host, frozenset()) | other.get(host, frozenset()) for host in {**one, **other}}


def scope(phases: Iterable[Phase], request: Request, seen: Observation | None = None) -> Selection:
    """The steps that a command means: the named phases with their waits, and what these depend on; on the named hosts.

    `seen` tells whether the cluster is still to be made: then the load balancers in front of it are meant too.
    """
    hosts = frozenset(request.limit) or None
    if request.phases is None:
        return Selection(hosts=hosts)
    steps = {step.id: step for phase in phases for step in phase.steps}
    named = {s for s in steps if _part(s) in request.phases and (hosts is None or s.host in hosts)}
    meant = closure_of(named, lambda step: steps[step].needs)
    if seen is not None:
        fronts = {s for s in _fronts(steps, meant, seen) if hosts is None or s.host in hosts}
        meant |= closure_of(fronts, lambda step: steps[step].needs)
    return Selection(
        hosts=hosts or frozenset({s.host for s in meant} | {API}), phases=frozenset({s.phase for s in meant})
    )


def _part(step: StepId) -> str:
    """`ingress` for `ingress-ready`, `addons` for `addons/cert-manager`."""
    return step.phase.partition("/")[0].removesuffix(READY)


def without_hosts(silent: frozenset[str], phases: Iterable[Phase], selection: Selection) -> Selection:
    """Leaves out hosts that are switched off for maintenance, unless steps on other hosts need theirs."""
    steps = [step for phase in phases for step in phase.steps]
    silent -= {need.host for step in steps if step.host not in silent for need in step.needs}
    hosts = frozenset(step.host for step in steps) if selection.hosts is None else selection.hosts
    return replace(selection, hosts=hosts - silent) if silent else selection


def selected_phases(phases: Iterable[Phase], selection: Selection) -> tuple[Phase, ...]:
    cut = (replace(p, steps=tuple(s for s in p.steps if selection.takes(s.id))) for p in phases)
    return tuple(p for p in cut if p.steps)


def _fronts(steps: Mapping[StepId, Step], meant: Iterable[StepId], seen: Observation) -> Iterator[StepId]:
    """Load balancers that an operation still to be run waits for: `kubeadm init` itself calls the endpoint."""
    for step in (steps[s] for s in meant):
        statuses = (o.status(seen.of(step.host)) for o in step.operations if step.host in seen.facts)
        if any(s.state in (OperationState.PENDING, OperationState.UNKNOWN) for s in statuses):
            yield from (s for s in step.after if s.phase == lb.NAME)
