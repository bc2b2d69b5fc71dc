"""An opened platform: cluster.yaml, its phases, and engines over the real hosts."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from copy import copy
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from mlops_infra.app.metallb.address_guard import address_findings
from mlops_infra.app.object_guards import object_findings
from mlops_infra.app.preflight_report import preflight_probes, problems_of, remarks_of
from mlops_infra.app.running import as_running
from mlops_infra.app.scope import scope, selected_phases, without_hosts
from mlops_infra.app.site.context import SiteContext, open_site
from mlops_infra.app.site.phase_inputs import phase_context
from mlops_infra.app.site.signing_keys import fetch_document
from mlops_infra.app.site.ssh_targets import targets, transport_of
from mlops_infra.app.status import Status, orphans_of, status_of, status_probes
from mlops_infra.core import API, Emit, Event, Phase, Plan, Probe, Secret, Step
from mlops_infra.engine.connect import Master
from mlops_infra.engine.lock import RunLock
from mlops_infra.engine.observation import Observation
from mlops_infra.engine.planner import plan_steps
from mlops_infra.engine.run import Engine, Settings
from mlops_infra.engine.selection import Selection
from mlops_infra.errors import ExitCode, UsageError
from mlops_infra.model.cluster import Cluster
from mlops_infra.phases.addons.logging.store import log_loss_findings
from mlops_infra.phases.addons.metallb import pending
from mlops_infra.phases.adopted import left_alone
from mlops_infra.phases.context import PhaseContext
from mlops_infra.phases.kubeadm.first_master import choose_seed
from mlops_infra.phases.lifecycle.restarts import restarting_masters, with_detours
from mlops_infra.phases.lifecycle.upgrade import without_runtime
from mlops_infra.phases.preflight.checks import PreflightFinding, judge
from mlops_infra.phases.preflight.repositories import repository_findings
from mlops_infra.phases.programs import install_phases
from mlops_infra.phases.running_versions import (
    lost_metrics,
)
from mlops_infra.transport.ssh import SshTransport

__all__ = [
    "Platform",
    "ProbesByHost",
    "Proposal",
    "Request",
    "Survey",
    "check_names",
    "exit_code_of_plan",
    "open_platform",
    "scope",
]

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


@dataclass(frozen=True, slots=True)
class Proposal:
    """What a run would change. `app.change` is the only module that applies one.

    `plan` holds preflight's refusals among its problems, its warnings among its notes. `phases` are those of the
    selection, for progress. `hosts`: how many hosts the selection covers. `engine` made the plan and can apply it once.
    """

    plan: Plan
    findings: tuple[PreflightFinding, ...]
    phases: tuple[Phase, ...]
    observation: Observation
    hosts: int
    engine: Engine
    platform: Platform
    """As it was planned for: with the versions that run."""
    containerd: str = ""
    """The version that replaces the default, which is not packaged."""


@dataclass(frozen=True, slots=True)
class Survey:
    """One observation, and the plan that follows from it."""

    observation: Observation
    plan: Plan
    phases: tuple[Phase, ...]
    platform: Platform


@dataclass(slots=True)
class _Shared:
    """What a platform shares with its copies."""

    engines: list[Engine] = field(default_factory=list)
    listener: Emit | None = None
    lock: RunLock | None = None


class Platform:
    """Use with `open_platform`. Every observation and plan is a value of its own; the platform keeps none of them."""

    def __init__(self, context: SiteContext, request: Request, transport: SshTransport) -> None:
        self._context = context
        self.request = request
        self.transport = transport
        self._shared = _Shared()

    @property
    def context(self) -> SiteContext:
        return self._context

    @property
    def cluster(self) -> Cluster:
        return self.context.cluster

    @property
    def channels(self) -> int:
        """SSH channels opened so far."""
        return sum(engine.channels for engine in self._shared.engines)

    @property
    def lock(self) -> RunLock | None:
        """The run lock, inside of `locked`."""
        return self._shared.lock

    def with_context(self, context: SiteContext, **request: Any) -> Platform:
        """A copy that shares connections and lock. `request`: the fields of the request that differ."""
        other = copy(self)
        other._context, other.request = context, replace(self.request, **request)
        return other

    def with_cluster(self, cluster: Cluster) -> Platform:
        return self.with_context(replace(self.context, cluster=cluster))

    def reread(self, **request: Any) -> Platform:
        """A copy with cluster.yaml as it is now."""
        return self.with_context(open_site(self.request.config, self.request.lab), **request)

    @contextmanager
    def locked(self, hosts: Sequence[str]) -> Iterator[None]:
        """Holds the run lock for all runs in the block. `hosts`: the masters that respond; without masters any hosts.

        Raises LockBusy or NoMajority.
        """
        if self.lock is not None:
            yield
            return
        with self.engine_over(hosts) as engine:
            lock = self._shared.lock = engine.lock(hosts, of=len(self.cluster.hosts.masters or hosts))
            try:
                yield
            finally:
                self._shared.lock = None
                lock.release()

    def phase_inputs(self, seed: str | None = None) -> PhaseContext:
        return phase_context(self.context, seed)

    def look(self, probes: ProbesByHost) -> Observation:
        """Queries these hosts and nothing else. The API is asked on the masters among them."""
        with self.engine_over(name for name in probes if name != API) as engine:
            return engine.observe(probes)

    def observe(self, more: ProbesByHost | None = None) -> Observation:
        """Queries what the status needs, and `more`; on the hosts of `--limit` where there is one."""
        everyone = tuple(Step("look", h.name) for h in self.cluster.all_hosts)
        engine = self._engine((Phase("look", "Look", everyone),))
        return engine.observe(merged(status_probes(self.cluster), more or {}))

    def status(self, observation: Observation) -> Status:
        return status_of(self.cluster, observation, self.context.site, self._warnings())

    def plan(self) -> Proposal:
        """What `up` would change. Writes nothing."""
        if self.request.phases is None:
            self._preconnect()
        queries = merged(status_probes(self.cluster), preflight_probes(self.cluster))
        phases, engine = self._phases(None)
        plan, seen = _planned(engine, queries)
        seed = choose_seed(self.cluster, seen.facts)
        context, kept, away = as_running(self.context, seen, self.request.upgrade)
        running, containerd = self.with_context(context), ""
        restarts = plan if self.request.phases is None and restarting_masters(self.cluster, plan) else None
        # The cluster lives on another master than the file's first: steps that join through it look different. Or it is
        # still to be made, and the load balancers have to be observed too. Or API servers leave HAProxy for a restart.
        differs = (
            seed != self.cluster.hosts.masters[0].name or scope(phases, self.request, seen) != engine.settings.selection
        )
        if differs or restarts or context != self.context:
            engine.close()
            phases, engine = running._phases(seed, seen, restarts)
            plan, seen = _planned(engine, queries)
        downloads: tuple[PreflightFinding, ...] = ()
        while not plan.is_empty:
            from mlops_infra.app.downloads.check import check_plan  # a run without changes does not pay for the import
            from mlops_infra.app.downloads.containerd import as_pinned, replaced_containerd

            is_fixed = bool(containerd or self.request.upgrade)
            downloads, other = check_plan(running.context, self.transport, phases, plan, seen, is_fixed=is_fixed)
            if not other:
                break
            engine.close()
            kept += (replaced_containerd(running.cluster.versions.containerd, other),)
            running, containerd = self.with_context(as_pinned(running.context, other)), other
            phases, engine = running._phases(seed, seen, restarts)
            plan, seen = _planned(engine, queries)
        proposal = running._proposal(plan, (*kept, *downloads), phases, seen, engine)
        return running._judged(replace(proposal, containerd=containerd), phases, away)

    def _judged(self, proposal: Proposal, phases: tuple[Phase, ...], notes: tuple[str, ...]) -> Proposal:
        """With the findings of preflight."""
        plan, seen, engine = proposal.plan, proposal.observation, proposal.engine
        if (chosen := engine.settings.selection.hosts) is not None:
            # The engine also connects to masters that are switched off for maintenance.
            expected = self.context.maintenance - chosen
            plan = replace(
                plan, problems=tuple(p for p in plan.problems if p.host not in expected or not p.unreachable)
            )
        findings = (
            *judge(self.cluster, {**seen.facts, API: seen.api}, adopt=self.request.adopt, replace=self.request.replace),
            *proposal.findings,
            *lost_metrics(self.cluster, seen.api),
            *address_findings(self.cluster, plan, seen.api, allow_readdress=self.request.allow_readdress),
            *(() if self.request.allow_log_loss else log_loss_findings(self.cluster, plan, seen.api)),
            *object_findings(self.context, self.request, phases, plan, seen.api),
            *repository_findings(self.cluster, phases, plan, seen.facts, fetch=fetch_document, now=datetime.now(UTC)),
        )
        orphans = (
            f"{name} is a node, but not in cluster.yaml. To remove it: mlops-infra {node.group} remove {name}"
            for name, node in orphans_of(self.cluster, seen.api).items()
        )
        stay: tuple[str, ...] = ()
        if self.cluster.is_adopted:
            known = {**{name: seen.of(name) for name in seen.facts}, API: seen.api}
            stay = left_alone(selected_phases(phases, engine.settings.selection), known, in_full=self.request.adopt)
        plan = replace(
            plan,
            problems=(*plan.problems, *problems_of(findings)),
            notes=(*plan.notes, *remarks_of(findings), *notes, *stay, *orphans),
        )
        return replace(proposal, plan=plan, findings=findings)

    def plan_only(self, phases: Iterable[Phase], findings: tuple[PreflightFinding, ...] = ()) -> Proposal:
        """What these phases alone would change, on whatever hosts they name. `findings`: preflight's, made before."""
        made = tuple(phases)
        engine = self._engine(made, Selection())
        plan, seen = _planned(engine, {})
        return self._proposal(plan, findings, made, seen, engine)

    def survey(self, more: ProbesByHost | None = None) -> Survey:
        """One observation with the queries of all phases, of the status and `more`, and the plan that follows from it.

        For those who judge by the same answers: one channel a host. Raises InfraError where the phases cannot be made.
        """
        self._preconnect()
        queries = merged(merged(status_probes(self.cluster), preflight_probes(self.cluster)), more or {})
        phases, engine = self._phases(None)
        seen = engine.observe(queries)
        seed = choose_seed(self.cluster, seen.facts)
        running = self.with_context(as_running(self.context, seen, self.request.upgrade)[0])
        if running.context != self.context or seed != self.cluster.hosts.masters[0].name:
            phases = running._install_phases(seed)
        taken = engine.settings.selection.takes
        chosen = frozenset(s.id for p in phases for s in p.steps if taken(s.id))
        return Survey(seen, plan_steps(phases, seen, cluster=self.cluster.name, chosen=chosen), phases, running)

    def engine_over(self, hosts: Iterable[str]) -> Engine:
        """An engine that only observes, on these hosts; close it after use."""
        return self._new_engine((Phase("look", "Look", tuple(Step("look", name) for name in hosts)),), None)

    @contextmanager
    def events_to(self, listener: Emit | None) -> Iterator[None]:
        """Events of a run go to `listener` meanwhile. While hosts are only observed there is no listener: the plan
        names the hosts that did not respond."""
        self._shared.listener = listener
        try:
            yield
        finally:
            self._shared.listener = None

    def close(self) -> None:
        for engine in self._shared.engines:
            engine.close()
        self.transport.close()

    # ------------------------------------------------------------------------------------------------------------

    def _preconnect(self) -> None:
        """SSH connections are opened while the phases are made."""
        limit = self.request.limit
        reached = targets(self.cluster, self.context.site.config.parent)
        self.transport.preconnect(target for name, target in reached.items() if not limit or name in limit)

    def _install_phases(self, seed: str | None) -> tuple[Phase, ...]:
        return without_runtime(install_phases(self.cluster, self.phase_inputs(seed)), self.context.held)

    def _phases(
        self, seed: str | None, before: Observation | None = None, restarts: Plan | None = None
    ) -> tuple[tuple[Phase, ...], Engine]:
        """`restarts`: a plan that restarts API servers."""
        phases = self._install_phases(seed)
        if restarts is not None and before is not None:
            phases = with_detours(phases, self.cluster, restarts, before.facts)
        selection = scope(phases, self.request, before)
        if before is not None:
            selection = without_hosts(
                self.context.maintenance - before.facts.keys() - {*self.request.limit}, phases, selection
            )
        return phases, self._engine(phases, selection)

    def _engine(self, phases: tuple[Phase, ...], selection: Selection | None = None) -> Engine:
        """Closed with the platform."""
        engine = self._new_engine(phases, selection)
        self._shared.engines.append(engine)
        return engine

    def _new_engine(self, phases: tuple[Phase, ...], selection: Selection | None) -> Engine:
        cluster, site = self.cluster, self.context.site
        settings = Settings(
            cluster.name,
            tuple(Master(host.name, host.node_address) for host in cluster.hosts.masters),
            site.runs,
            scope(phases, self.request) if selection is None else selection,
            self._warnings(),
        )
        return Engine(self.transport, targets(cluster, site.config.parent), phases, settings, emit=self._emit)

    def _emit(self, event: Event) -> None:
        if self._shared.listener is not None:
            self._shared.listener(event)

    def _proposal(
        self,
        plan: Plan,
        findings: tuple[PreflightFinding, ...],
        phases: Iterable[Phase],
        observation: Observation,
        engine: Engine,
    ) -> Proposal:
        selection = engine.settings.selection
        hosts = sum(1 for h in self.cluster.all_hosts if selection.hosts is None or h.name in selection.hosts)
        return Proposal(plan, findings, selected_phases(phases, selection), observation, hosts, engine, self)

    def _warnings(self) -> tuple[str, ...]:
        """What is true whatever the hosts answer: versions past their end, and what is pending."""
        return (*(w.message for w in self.context.warnings), *pending(self.cluster))


@contextmanager
def open_platform(request: Request, ask_secret: Callable[[str], Secret] | None = None) -> Iterator[Platform]:
    """Reads the file; no host is connected before the first observation. `ask_secret` gets the question to print.

    Raises ConfigProblems.
    """
    context = open_site(request.config, request.lab)
    check_names(context.cluster, request.limit, "--limit")
    check_names(context.cluster, request.replace, "--replace")
    context.site.directory.mkdir(mode=0o700, parents=True, exist_ok=True)
    platform = Platform(context, request, transport_of(context, ask_secret))
    try:
        yield platform
    finally:
        platform.close()


def exit_code_of_plan(plan: Plan, hosts: int) -> ExitCode:
    """4 if no host responds, else 3 if some cannot be judged, else 2 if there is something to do."""
    silent = {p.host for p in plan.problems if p.unreachable}
    if hosts and len(silent) >= hosts:
        return ExitCode.UNREACHABLE
    if plan.problems:
        return ExitCode.PARTLY
    return ExitCode.DONE if plan.is_empty else ExitCode.CHANGES


def merged(one: ProbesByHost, other: ProbesByHost) -> dict[str, frozenset[Probe[Any]]]:
    return {host: one.get(host, frozenset()) | other.get(host, frozenset()) for host in {**one, **other}}


def _planned(engine: Engine, queries: ProbesByHost) -> tuple[Plan, Observation]:
    plan = engine.plan(more=queries)
    return plan, engine.observation or Observation({})


def check_names(cluster: Cluster, given: Iterable[str], option: str = "") -> None:
    """Raises UsageError for a name that no host has. `option`: where it was given; empty for an argument."""
    names = [host.name for host in cluster.all_hosts]
    for name in given:
        if name not in names:
            brief = f"{option} {name}: there is no such host" if option else f"There is no host {name}"
            raise UsageError(brief, remedy=f"There are {', '.join(names)}.")
