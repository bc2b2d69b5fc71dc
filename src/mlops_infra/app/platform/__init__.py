"""An opened platform: cluster.yaml, its phases, and engines over the real hosts."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from copy import copy
from dataclasses import dataclass, field, replace
from typing import Any

from mlops_infra.app.guards.capability import GuardsPlans
from mlops_infra.app.inputs.phase_inputs import phase_context, values_copy
from mlops_infra.app.platform import planning
from mlops_infra.app.preflight_report import exit_code_of_plan, refuse
from mlops_infra.app.scope import ProbesByHost, Request, check_names, merged, scope, selected_phases
from mlops_infra.app.site.context import SiteContext, open_site
from mlops_infra.app.site.generated import STATS_PASSWORD, Generated
from mlops_infra.app.site.guards import format_findings
from mlops_infra.app.site.notes import notes_of
from mlops_infra.app.site.record import Record, record_of
from mlops_infra.app.site.recorded_values import recorded_values, trusts_masters
from mlops_infra.app.site.running_values import is_noted_for_file, note_values, noted_values
from mlops_infra.app.site.ssh_targets import targets, transport_of
from mlops_infra.app.site.truth import Truth
from mlops_infra.app.status import Status, status_of, status_probes
from mlops_infra.app.user_files.before_apply import (
    without_broken_addons,
)
from mlops_infra.core import API, Emit, Event, Facts, Phase, Plan, Probe, Secret, Step
from mlops_infra.engine.connect import Master
from mlops_infra.engine.lock import RunLock
from mlops_infra.engine.observation import Observation, all_steps
from mlops_infra.engine.run import Engine, Settings
from mlops_infra.engine.selection import Selection
from mlops_infra.errors import InfraError
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.omitted import Values
from mlops_infra.phases.addon.registry import having
from mlops_infra.phases.context import PhaseContext
from mlops_infra.phases.foreign_work import foreign_work_in, foreign_work_probe
from mlops_infra.phases.lifecycle.upgrade import without_runtime
from mlops_infra.phases.preflight.checks import PreflightFinding
from mlops_infra.phases.programs import install_phases
from mlops_infra.phases.record_probes import FORMAT_FILE
from mlops_infra.phases.record_probes import PROBES as RECORD_PROBES
from mlops_infra.transport.ssh import SshTransport

__all__ = [
    "Platform",
    "ProbesByHost",
    "Proposal",
    "Request",
    "check_names",
    "exit_code_of_plan",
    "merged",
    "open_platform",
    "scope",
]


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
    record: Record | None = None
    """Of the masters; None where the plan of `up` is empty and they were not asked."""


@dataclass(slots=True)
class _Shared:
    """What a platform shares with its copies."""

    engines: list[Engine] = field(default_factory=list)
    listener: Emit | None = None
    lock: RunLock | None = None
    truth: Truth = field(default_factory=Truth)


class Platform:
    """Use with `open_platform`. Every observation and plan is a value of its own; the platform keeps none of them."""

    def __init__(self, context: SiteContext, request: Request, transport: SshTransport) -> None:
        self.context = replace(context, sections=request.sections)
        self.request = request
        self.transport = transport
        self._shared = _Shared()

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

    @property
    def truth(self) -> Truth:
        return self._shared.truth

    @property
    def generated(self) -> Generated:
        """The generated secrets for a run, as far as the masters were asked."""
        return self.truth.generated(self.context, self.request)

    def with_context(self, context: SiteContext, **request: Any) -> Platform:
        """A copy that shares connections and lock. `request`: the fields of the request that differ."""
        other = copy(self)
        other.request = replace(self.request, **request)
        other.context = replace(context, sections=other.request.sections)
        return other

    def with_cluster(self, cluster: Cluster) -> Platform:
        return self.with_context(replace(self.context, cluster=cluster))

    def reread(self, **request: Any) -> Platform:
        """A copy with cluster.yaml as it is now."""
        running = self.request.running or noted_values(self.context.site) or self.context.running
        return self.with_context(open_site(self.request.config, self.request.lab, running=running), **request)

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
                self.truth.before_edit(self.context.site, self.record())
                yield
            finally:
                self._shared.lock = None
                lock.release()

    def phase_inputs(self) -> PhaseContext:
        """With the secrets of the masters. Raises InfraError where they cannot be had: it never makes new ones."""
        record = self.record()
        if STATS_PASSWORD in self.generated.new and (record.silent or record.members):
            raise InfraError(
                "the generated secrets are neither on this workstation nor on a master that responds",
                remedy="mlops-infra hosts ping" if record.silent else "mlops-infra up",
            )
        return phase_context(self.context, None, self.generated)

    def record(self) -> Record:
        """What the masters recorded, as last observed. Asks them if no observation had them all."""
        return self.truth.record or self.learn_record(Observation({}))

    def refuse_later_format(self) -> None:
        """Raises InfraError if a later release has changed the platform. `refuse_stale_file` does so too."""
        self.record().require(FORMAT_FILE)
        refuse(format_findings(self.record().format))

    def refuse_stale_file(self, note: Callable[[str], None]) -> None:
        """Raises InfraError if the masters have a newer cluster.yaml. `note` gets a doubt that no plan has shown."""
        was_shown = self.truth.has_compared
        found = self.truth.staleness(self.context.site, self.record(), overwrite=self.request.overwrite)
        refuse(found)
        if not was_shown:
            for doubt in found:
                note(doubt.brief)

    def look(self, probes: ProbesByHost) -> Observation:
        """Queries these hosts and nothing else. The API is asked on the masters among them."""
        with self.engine_over(name for name in probes if name != API) as engine:
            masters = {master.name for master in self.cluster.hosts.masters}
            if self.truth.record is not None or not masters <= probes.keys():
                return engine.observe(probes)
            seen = engine.observe(merged(probes, dict.fromkeys(masters, RECORD_PROBES)))
        self.learn_record(seen)
        return seen

    def observe(self, more: ProbesByHost | None = None) -> Observation:
        """Queries what the status needs, and `more`; on the hosts of `--limit` where there is one."""
        everyone = tuple(Step("look", h.name) for h in self.cluster.all_hosts)
        engine = self.engine_for((Phase("look", "Look", everyone),))
        return engine.observe(merged(status_probes(self.cluster), more or {}))

    def status(self, observation: Observation) -> Status:
        return status_of(self.cluster, observation, self.context.site, self._warnings())

    def plan(self) -> Proposal:
        """What `up` would change. Writes nothing. Raises ConfigProblems for what must not be applied."""
        first = planning.observe_declared(self)
        running = planning.read_running(self, first.observation)
        running = planning.render_user_addons(running, first)
        running = planning.find_api_restarts(running, first)
        draft = planning.fit_draft(first, running)
        draft = planning.check_user_files(draft)
        draft = planning.check_downloads(draft, running)
        draft = planning.judge_draft(draft, running, first)
        planning.guard_api_writes(draft, running, first)
        return replace(_propose(self.with_context(draft.platform.context), draft), record=self.truth.record)

    def plan_only(self, phases: Iterable[Phase], findings: tuple[PreflightFinding, ...] = ()) -> Proposal:
        """What these phases alone would change, on whatever hosts they name. `findings`: preflight's, made before."""
        made = tuple(phases)
        queries = {step.host: frozenset({foreign_work_probe()}) for step in all_steps(made) if step.host != API}
        draft = planning.draft_plan(self, made, self.engine_for(made, Selection()), queries)
        return _propose(self, replace(draft, findings=findings))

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

    def preconnect(self) -> None:
        """SSH connections are opened while the phases are made."""
        limit = self.request.limit
        reached = targets(self.cluster, self.context.site.config.parent)
        self.transport.preconnect(target for name, target in reached.items() if not limit or name in limit)

    def planned_values(self) -> tuple[Cluster, Values]:
        """What the masters' record can change in the phases, besides the secrets."""
        return self.cluster, values_copy(self.context)

    def ask_outside_selection(self, hosts: Sequence[str], probes: frozenset[Probe[Any]]) -> Mapping[str, Facts]:
        """Queries these hosts, even if the request leaves them out."""
        if not hosts:
            return {}
        with self.with_context(self.context, limit=(), phases=None).engine_over(hosts) as engine:
            return engine.observe(dict.fromkeys(hosts, probes)).facts

    def unasked_masters(self, seen: Observation) -> list[str]:
        asked = {*seen.facts, *(problem.host for problem in seen.problems)}
        return [master.name for master in self.cluster.hosts.masters if master.name not in asked]

    def learn_record(self, seen: Observation) -> Record:
        """Takes the record from an observation, and from the masters that it left out."""
        facts = {**seen.facts, **self.ask_outside_selection(self.unasked_masters(seen), RECORD_PROBES)}
        record = self.truth.record = record_of(self.cluster, facts)
        if self.request.running is None and (values := recorded_values(self.context, record)) is not None:
            self.context = self.context.with_running(values)
            if (record.values or record.config) and not self.request.preview:
                note_values(self.context.site, values)
        return record

    def phases_of_up(self, seed: str | None = None) -> tuple[Phase, ...]:
        inputs = phase_context(self.context, seed, self.generated, with_addons=self.request.has_addons)
        phases = without_runtime(install_phases(self.cluster, inputs), self.context.held)
        return without_broken_addons(phases, self.context) if self.request.restores else phases

    def engine_for(self, phases: tuple[Phase, ...], selection: Selection | None = None) -> Engine:
        """Returns an engine for these phases, which is closed with the platform."""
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

    def _warnings(self) -> tuple[str, ...]:
        """What is true whatever the hosts answer: versions past their end, and what is pending."""
        pending = (note for addon in having(GuardsPlans) for note in addon.pending(self.cluster))
        return (*notes_of(self.context.warnings, in_lab=self.context.site.lab), *pending)


@contextmanager
def open_platform(request: Request, ask_secret: Callable[[str], Secret] | None = None) -> Iterator[Platform]:
    """Reads the file. `ask_secret` gets the question to print.

    It asks the masters for the values that the platform runs with, unless this workstation has noted them for this
    file. No other host is connected before the first observation.

    Raises ConfigProblems.
    """
    context = open_site(request.config, request.lab, running=request.running)
    check_names(context.cluster, request.limit, "--limit")
    check_names(context.cluster, request.replace, "--replace")
    if not request.preview:
        context.site.directory.mkdir(mode=0o700, parents=True, exist_ok=True)
    platform = Platform(context, request, transport_of(context, ask_secret))
    try:
        if request.running is None and trusts_masters(context) and not is_noted_for_file(context.site):
            platform.record()
            # What a command decides by must be observed by the command itself.
            platform.truth.record = None
        yield platform
    finally:
        platform.close()


def _propose(platform: Platform, draft: planning.Draft) -> Proposal:
    selection = draft.engine.settings.selection
    hosts = sum(1 for host in platform.cluster.all_hosts if selection.hosts is None or host.name in selection.hosts)
    plan = replace(draft.plan, foreign_work=foreign_work_in(draft.observation.facts))
    phases = selected_phases(draft.phases, selection)
    return Proposal(plan, draft.findings, phases, draft.observation, hosts, draft.engine, platform, draft.containerd)
