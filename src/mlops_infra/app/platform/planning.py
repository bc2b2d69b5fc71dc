"""The steps of `Platform.plan`.

The phases decide what the hosts are asked, and the answers decide some of the phases. Asking for those answers first
would cost every run another exchange with each host. So the first draft assumes that the platform is as this
workstation knows it, and becomes the plan unless an answer contradicts that.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, replace
from functools import partial
from typing import TYPE_CHECKING

from mlops_infra.app.guards.unread import probes_needed_for, unread_findings
from mlops_infra.app.preflight_report import judged, preflight_probes, refuse_late
from mlops_infra.app.running import as_running
from mlops_infra.app.scope import ProbesByHost, merged, scope, without_hosts
from mlops_infra.app.site.context import SiteContext
from mlops_infra.app.status import status_probes
from mlops_infra.app.user_files.before_apply import judge_files, refused_file_findings
from mlops_infra.core import API, Facts, Phase, Plan
from mlops_infra.engine.errors import SelectionRefused
from mlops_infra.engine.late_guard import ApiGuard
from mlops_infra.engine.observation import Observation
from mlops_infra.engine.run import Engine
from mlops_infra.errors import InfraError
from mlops_infra.phases.host.distribution_containerd import DISTRIBUTION_CONTAINERD
from mlops_infra.phases.kubeadm.first_master import choose_seed
from mlops_infra.phases.lifecycle.restarts import restarting_masters, with_detours
from mlops_infra.phases.preflight.checks import PreflightFinding
from mlops_infra.phases.running_versions import unasked_runtimes

if TYPE_CHECKING:
    from mlops_infra.app.platform import Platform


@dataclass(frozen=True, slots=True)
class Draft:
    """A plan that preflight has not judged, and what it was made from."""

    platform: Platform
    phases: tuple[Phase, ...]
    engine: Engine
    plan: Plan
    observation: Observation


@dataclass(frozen=True, slots=True)
class Declared:
    """The platform as cluster.yaml and the masters' record describe it, and the first draft for it."""

    draft: Draft
    queries: ProbesByHost
    guard_probes: ProbesByHost
    file_warnings: tuple[PreflightFinding, ...]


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


@dataclass(frozen=True, slots=True)
class Downloadable:
    """A draft whose downloads were checked."""

    draft: Draft
    findings: tuple[PreflightFinding, ...] = ()
    containerd: str = ""
    """The version that replaces the default, which is not packaged."""
    containerd_findings: tuple[PreflightFinding, ...] = ()


def draft_plan(platform: Platform, phases: tuple[Phase, ...], engine: Engine, queries: ProbesByHost) -> Draft:
    """Observes the hosts, also for `queries`, and plans the phases."""
    plan = engine.plan(more=queries)
    return Draft(platform, phases, engine, plan, engine.observation or Observation({}))


def observe_declared(platform: Platform) -> Declared:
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
            return Declared(draft, queries, guard_probes, file_warnings)
        draft.engine.close()


def _draft_with_masters_secrets(platform: Platform, queries: ProbesByHost) -> Draft:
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


def read_running(platform: Platform, seen: Observation) -> Running:
    """Returns the versions that run, the nodes in maintenance, and the master on which the cluster lives."""
    seed = choose_seed(platform.cluster, seen.facts)
    runtimes = _runtimes_outside_limit(platform, seen)
    context, version_findings, maintenance_notes = as_running(
        platform.context, seen, platform.request.upgrade, runtimes
    )
    return Running(context, seed, version_findings, maintenance_notes)


def _runtimes_outside_limit(platform: Platform, seen: Observation) -> Mapping[str, Facts]:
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


def fit_draft(declared: Declared, running: Running) -> Draft:
    """Returns the draft for the platform as it runs, which is the first one if its assumptions have held."""
    draft = declared.draft
    platform = draft.platform
    has_other_seed = running.seed != platform.cluster.hosts.masters[0].name
    # If the cluster is still to be made, the load balancers have to be observed too.
    has_other_scope = scope(draft.phases, platform.request, draft.observation) != draft.engine.settings.selection
    if has_other_seed or has_other_scope or running.restarts or running.context != platform.context:
        return _revise_draft(draft, running, declared.queries)
    return replace(draft, platform=platform.with_context(running.context))


def _revise_draft(draft: Draft, running: Running, queries: ProbesByHost) -> Draft:
    draft.engine.close()
    platform = draft.platform.with_context(running.context)
    seen = draft.observation
    phases = platform.phases_of_up(running.seed)
    if running.restarts is not None:
        phases = with_detours(phases, platform.cluster, running.restarts, seen.facts)
    switched_off = platform.context.maintenance - seen.facts.keys() - {*platform.request.limit}
    selection = without_hosts(switched_off, phases, scope(phases, platform.request, seen))
    return draft_plan(platform, phases, platform.engine_for(phases, selection), queries)


def check_user_files(declared: Declared, draft: Draft) -> tuple[PreflightFinding, ...]:
    """Returns the warnings about the user's files, and the findings about those that the cluster has refused."""
    platform = draft.platform
    return (*declared.file_warnings, *refused_file_findings(platform.context, platform.request, draft.observation.api))


def check_downloads(draft: Draft, running: Running, queries: ProbesByHost) -> Downloadable:
    """Checks that the hosts can get what the draft needs. If its containerd is not packaged, another one is planned."""
    if draft.plan.is_empty:
        return Downloadable(draft)
    findings, containerd = _ask_sources(draft, is_fixed=bool(draft.platform.request.upgrade))
    if not containerd:
        return Downloadable(draft, findings)
    from mlops_infra.app.downloads.containerd import as_pinned, replaced_containerd

    replacement = replaced_containerd(draft.platform.cluster.versions.containerd, containerd)
    pinned = replace(running, context=as_pinned(draft.platform.context, containerd))
    draft = _revise_draft(draft, pinned, queries)
    if not draft.plan.is_empty:
        findings, _ = _ask_sources(draft, is_fixed=True)
    return Downloadable(draft, findings, containerd, (replacement,))


def _ask_sources(draft: Draft, *, is_fixed: bool) -> tuple[tuple[PreflightFinding, ...], str]:
    from mlops_infra.app.downloads.check import check_plan  # A run without changes does not pay for the import.

    platform = draft.platform
    return check_plan(
        platform.context, platform.transport, draft.phases, draft.plan, draft.observation, is_fixed=is_fixed
    )


def judge_draft(
    declared: Declared, running: Running, checked: Downloadable, file_findings: tuple[PreflightFinding, ...]
) -> tuple[Plan, tuple[PreflightFinding, ...]]:
    """Returns the plan with preflight's refusals and warnings, and all findings."""
    first = declared.draft
    draft = checked.draft
    platform = draft.platform
    findings = (
        *platform.truth.findings(platform.context, platform.request, draft.observation),
        *running.version_findings,
        *checked.containerd_findings,
        *file_findings,
        *checked.findings,
        *unread_findings(first.platform.cluster, declared.guard_probes, draft.observation, first.observation.api),
    )
    return judged(
        draft.plan,
        context=platform.context,
        request=platform.request,
        phases=draft.phases,
        selection=draft.engine.settings.selection,
        seen=draft.observation,
        earlier_findings=findings,
        notes=running.maintenance_notes,
    )


def guard_api_writes(declared: Declared, running: Running, draft: Draft) -> None:
    """Makes the engine run the guards that could not be judged yet, once the API responds."""
    platform = declared.draft.platform
    refuse = partial(
        refuse_late,
        declared=platform.context,
        assumed=running.context,
        request=platform.request,
        phases=draft.phases,
        seen=draft.observation,
    )
    guard = ApiGuard(declared.guard_probes[API], partial(probes_needed_for, platform.cluster), refuse)
    draft.engine.guard_api(guard, declared.draft.observation.api)
