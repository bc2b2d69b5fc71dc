"""The steps of `Platform.plan`.

The phases decide what the hosts are asked, and the answers decide some of the phases. Asking for those answers first
would cost every run another exchange with each host. So the first draft assumes that the platform is as this
workstation knows it, and becomes the plan unless an answer contradicts that.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Any, Protocol

from mlops_infra.app.guards.unread import probes_needed_for, unread_findings
from mlops_infra.app.preflight_report import judged, preflight_probes, refuse_late
from mlops_infra.app.running import as_running
from mlops_infra.app.scope import ProbesByHost, Request, merged, scope, without_hosts
from mlops_infra.app.site.context import SiteContext
from mlops_infra.app.site.generated import Generated
from mlops_infra.app.site.record import Record
from mlops_infra.app.site.truth import Truth
from mlops_infra.app.status import status_probes
from mlops_infra.app.user_files.before_apply import judge_files, refused_file_findings
from mlops_infra.core import API, Facts, Phase, Plan, Probe
from mlops_infra.engine.errors import SelectionRefused
from mlops_infra.engine.late_guard import ApiGuard
from mlops_infra.engine.observation import Observation
from mlops_infra.engine.run import Engine
from mlops_infra.engine.selection import Selection
from mlops_infra.errors import InfraError
from mlops_infra.model.cluster import Cluster
from mlops_infra.phases.host.distribution_containerd import DISTRIBUTION_CONTAINERD
from mlops_infra.phases.kubeadm.first_master import choose_seed
from mlops_infra.phases.lifecycle.restarts import restarting_masters, with_detours
from mlops_infra.phases.preflight.checks import PreflightFinding
from mlops_infra.phases.running_versions import unasked_runtimes
from mlops_infra.transport.ssh import SshTransport


class Plannable(Protocol):
    """What these steps use of `Platform`, whose module imports this one."""

    context: SiteContext
    request: Request
    transport: SshTransport

    @property
    def cluster(self) -> Cluster: ...
    @property
    def truth(self) -> Truth: ...
    @property
    def generated(self) -> Generated: ...
    def with_context(self, context: SiteContext) -> Plannable: ...
    def record(self) -> Record: ...
    def learn_record(self, seen: Observation) -> Record: ...
    def unasked_masters(self, seen: Observation) -> list[str]: ...
    def ask_outside_selection(self, hosts: Sequence[str], probes: frozenset[Probe[Any]]) -> Mapping[str, Facts]: ...
    def preconnect(self) -> None: ...
    def planned_values(self) -> object: ...
    def phases_of_up(self, seed: str | None = None) -> tuple[Phase, ...]: ...
    def engine_for(self, phases: tuple[Phase, ...], selection: Selection | None = None) -> Engine: ...


@dataclass(frozen=True, slots=True)
class Draft:
    """A plan on its way to a proposal, what it was made from, and the findings about it so far."""

    platform: Plannable
    phases: tuple[Phase, ...]
    engine: Engine
    plan: Plan
    observation: Observation
    queries: ProbesByHost
    """What was asked besides the probes of the phases."""
    guard_probes: ProbesByHost = field(default_factory=dict)
    findings: tuple[PreflightFinding, ...] = ()
    containerd: str = ""
    """The version that replaces the default, which is not packaged."""


@dataclass(frozen=True, slots=True)
class Running:
    """What the hosts' answers add to cluster.yaml."""

    context: SiteContext
    seed: str
    """The master through which the others join."""
    version_findings: tuple[PreflightFinding, ...]
    maintenance_notes: tuple[str, ...]
    restarts: Plan | None = None
    """A plan that restarts API servers, which have to leave HAProxy meanwhile."""


def draft_plan(platform: Plannable, phases: tuple[Phase, ...], engine: Engine, queries: ProbesByHost) -> Draft:
    """Observes the hosts, also for `queries`, and plans the phases."""
    plan = engine.plan(more=queries)
    return Draft(platform, phases, engine, plan, engine.observation or Observation({}), queries)


def observe_declared(platform: Plannable) -> Draft:
    """Checks the user's files and asks the hosts, until the masters' record agrees with what was assumed."""
    while True:
        file_warnings = judge_files(platform.context, platform.request, platform.record)
        if platform.request.phases is None:
            platform.preconnect()
        guard_probes = preflight_probes(platform.cluster)
        queries = merged(status_probes(platform.cluster), guard_probes)
        assumed_values = platform.planned_values()
        draft = _draft_with_masters_secrets(platform, queries)
        if assumed_values == platform.planned_values():
            return replace(draft, guard_probes=guard_probes, findings=file_warnings)
        draft.engine.close()


def _draft_with_masters_secrets(platform: Plannable, queries: ProbesByHost) -> Draft:
    """Plans with this workstation's copies of the secrets, and again if the masters have others."""
    assumed_values = platform.planned_values()
    assumed_secrets = platform.generated
    phases = platform.phases_of_up()
    engine = platform.engine_for(phases)
    try:
        draft = draft_plan(platform, phases, engine, queries)
    except SelectionRefused:
        platform.learn_record(engine.observation or Observation({}))
        if assumed_secrets == platform.generated and assumed_values == platform.planned_values():
            raise
    else:
        # Where nothing is to be written, masters outside of the selection are not asked.
        if not draft.plan.is_empty or not platform.unasked_masters(draft.observation):
            platform.learn_record(draft.observation)
        if assumed_secrets == platform.generated:
            return draft
    engine.close()
    phases = platform.phases_of_up()
    return draft_plan(platform, phases, platform.engine_for(phases), queries)


def read_running(platform: Plannable, seen: Observation) -> Running:
    """Returns the versions that run, the nodes in maintenance, and the master on which the cluster lives."""
    seed = choose_seed(platform.cluster, seen.facts)
    runtimes = _runtimes_outside_limit(platform, seen)
    context, version_findings, maintenance_notes = as_running(
        platform.context, seen, platform.request.upgrade, runtimes
    )
    return Running(context, seed, version_findings, maintenance_notes)


def _runtimes_outside_limit(platform: Plannable, seen: Observation) -> Mapping[str, Facts]:
    """The packages of containerd on nodes outside of `--limit`, where the cluster's version depends on them."""
    usable = {host.name for host in platform.cluster.nodes} - {problem.host for problem in seen.problems}
    unasked = unasked_runtimes(seen.api, seen.facts, platform.cluster.versions.containerd)
    names = [name for name in unasked if name in usable]
    return platform.ask_outside_selection(names, frozenset(DISTRIBUTION_CONTAINERD))


def render_user_addons(running: Running, draft: Draft) -> Running:
    """Adds the objects of the user's charts, as Helm renders them on a master."""
    platform = draft.platform
    if not platform.cluster.addons or not draft.observation.api_host or draft.plan.is_empty:
        return running
    from mlops_infra.app.masters import at_api
    from mlops_infra.app.user_addons.on_master import rendered_on_master  # slow to import

    run = partial(at_api, running.context, platform.transport, failure=InfraError("Helm does not run"))
    rendered = tuple(rendered_on_master(draft.phases, draft.plan, run))
    return replace(running, context=replace(running.context, rendered=rendered))


def find_api_restarts(running: Running, draft: Draft) -> Running:
    platform = draft.platform
    if platform.request.phases is None and restarting_masters(platform.cluster, draft.plan):
        return replace(running, restarts=draft.plan)
    return running


def fit_draft(draft: Draft, running: Running) -> Draft:
    """Returns the draft for the platform as it runs, which is the first one if its assumptions have held."""
    platform = draft.platform
    has_other_seed = running.seed != platform.cluster.hosts.masters[0].name
    # If the cluster is still to be made, the load balancers have to be observed too.
    has_other_scope = scope(draft.phases, platform.request, draft.observation) != draft.engine.settings.selection
    if has_other_seed or has_other_scope or running.restarts or running.context != platform.context:
        return _revise_draft(draft, running)
    return replace(draft, platform=platform.with_context(running.context))


def _revise_draft(draft: Draft, running: Running) -> Draft:
    draft.engine.close()
    platform = draft.platform.with_context(running.context)
    seen = draft.observation
    phases = platform.phases_of_up(running.seed)
    if running.restarts is not None:
        phases = with_detours(phases, platform.cluster, running.restarts, seen.facts)
    switched_off = platform.context.maintenance - seen.facts.keys() - {*platform.request.limit}
    selection = without_hosts(switched_off, phases, scope(phases, platform.request, seen))
    revised = draft_plan(platform, phases, platform.engine_for(phases, selection), draft.queries)
    return replace(revised, guard_probes=draft.guard_probes, findings=draft.findings)


def check_user_files(draft: Draft) -> Draft:
    """Adds the findings about the user's files that the cluster has refused."""
    refused = refused_file_findings(draft.platform.context, draft.platform.request, draft.observation.api)
    return replace(draft, findings=(*draft.findings, *refused))


def check_downloads(draft: Draft, running: Running) -> Draft:
    """Checks that the hosts can get what the draft needs. If its containerd is not packaged, another one is planned."""
    if draft.plan.is_empty:
        return draft
    # A run without changes does not pay for the imports.
    from mlops_infra.app.downloads.check import check_plan
    from mlops_infra.app.downloads.containerd import as_pinned, replaced_containerd

    platform = draft.platform
    is_fixed = bool(platform.request.upgrade or draft.containerd)
    findings, containerd = check_plan(
        platform.context, platform.transport, draft.phases, draft.plan, draft.observation, is_fixed=is_fixed
    )
    if not containerd:
        return replace(draft, findings=(*draft.findings, *findings))
    replacement = replaced_containerd(platform.cluster.versions.containerd, containerd)
    draft = _revise_draft(draft, replace(running, context=as_pinned(platform.context, containerd)))
    return check_downloads(replace(draft, findings=(replacement, *draft.findings), containerd=containerd), running)


def judge_draft(draft: Draft, running: Running, first: Draft) -> Draft:
    """Adds preflight's findings, and puts all refusals and warnings into the plan."""
    platform = draft.platform
    earlier_findings = (
        *platform.truth.findings(platform.context, platform.request, draft.observation),
        *running.version_findings,
        *draft.findings,
        *unread_findings(first.platform.cluster, draft.guard_probes, draft.observation, first.observation.api),
    )
    plan, findings = judged(
        draft.plan,
        context=platform.context,
        request=platform.request,
        phases=draft.phases,
        selection=draft.engine.settings.selection,
        seen=draft.observation,
        earlier_findings=earlier_findings,
        notes=running.maintenance_notes,
    )
    return replace(draft, plan=plan, findings=findings)


def guard_api_writes(draft: Draft, running: Running, first: Draft) -> None:
    """Makes the engine run the guards that could not be judged yet, once the API responds."""
    platform = first.platform
    refuse = partial(
        refuse_late,
        declared=platform.context,
        assumed=running.context,
        request=platform.request,
        phases=draft.phases,
        seen=draft.observation,
    )
    guard = ApiGuard(draft.guard_probes[API], partial(probes_needed_for, platform.cluster), refuse)
    draft.engine.guard_api(guard, first.observation.api)
