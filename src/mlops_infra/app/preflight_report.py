"""Preflight's part in a plan: its probes, and how its findings are reported."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace
from datetime import UTC, datetime
from typing import Any

from mlops_infra.app.guards.capability import GuardsPlans
from mlops_infra.app.guards.namespaces import access_findings, access_probes
from mlops_infra.app.guards.objects import object_findings, unconfirmed_deletions
from mlops_infra.app.running import as_running
from mlops_infra.app.scope import Request, selected_phases
from mlops_infra.app.site.context import SiteContext
from mlops_infra.app.site.guards import downgrade_findings
from mlops_infra.app.site.signing_keys import fetch_document
from mlops_infra.app.status import orphans_of
from mlops_infra.core import API, Facts, HostProblem, Phase, Plan, Probe
from mlops_infra.engine.observation import Observation
from mlops_infra.engine.selection import Selection
from mlops_infra.errors import ExitCode, InfraError
from mlops_infra.model.cluster import Cluster
from mlops_infra.operations.evidence import evidence_probes
from mlops_infra.phases.addon.registry import having
from mlops_infra.phases.adopted import left_alone
from mlops_infra.phases.host.running_node import JOINED
from mlops_infra.phases.kubeadm.drift import drift
from mlops_infra.phases.preflight import checks as preflight
from mlops_infra.phases.preflight.capacity import capacity_findings
from mlops_infra.phases.preflight.checks import PreflightFinding, judge
from mlops_infra.phases.preflight.docker import DOCKER_PROBES
from mlops_infra.phases.preflight.own_firewall import declined_findings, unnamed_node_findings
from mlops_infra.phases.preflight.repositories import repository_findings
from mlops_infra.phases.record_probes import PROBES as RECORD_PROBES
from mlops_infra.phases.running_versions import CONTAINERD, version_probes
from mlops_infra.phases.user_addons.resources import BROKEN

__all__ = [
    "exit_code_of_plan",
    "judged",
    "preflight_probes",
    "problems_of",
    "refuse",
    "refuse_late",
    "refuse_problems",
    "remarks_of",
]

ALL = "all hosts"


def preflight_probes(cluster: Cluster) -> dict[str, frozenset[Probe[Any]]]:
    """The questions of preflight; on masters their record and whether the cluster lives there, at the API what runs and
    which addresses are in use."""
    asked = {host.name: preflight.probes(cluster, host) for host in cluster.all_hosts}
    for host in cluster.nodes:
        asked[host.name] |= {CONTAINERD, JOINED, *DOCKER_PROBES}
    for host in cluster.hosts.masters:
        asked[host.name] |= RECORD_PROBES
        for operation in ("kubeadm-init", "kubeadm-join"):
            asked[host.name] |= evidence_probes(host.name, operation)
    of_addons = (addon.plan_probes(cluster) for addon in having(GuardsPlans))
    return {**asked, API: version_probes().union(access_probes(cluster), *of_addons)}


def judged(
    plan: Plan,
    *,
    context: SiteContext,
    request: Request,
    phases: tuple[Phase, ...],
    selection: Selection,
    seen: Observation,
    earlier_findings: Iterable[PreflightFinding],
    notes: tuple[str, ...],
) -> tuple[Plan, tuple[PreflightFinding, ...]]:
    """Returns the plan with the findings of preflight among its problems and notes, and all these findings."""
    cluster = context.cluster
    if (chosen := selection.hosts) is not None:
        # The engine also connects to masters that are switched off for maintenance.
        expected = context.maintenance - chosen
        plan = replace(plan, problems=tuple(p for p in plan.problems if p.host not in expected or not p.unreachable))
    findings = (
        *judge(
            cluster,
            {**seen.facts, API: seen.api},
            adopt=request.adopt,
            replace=request.replace,
            restores=request.restores,
        ),
        *earlier_findings,
        *_size_findings(cluster, request, phases, plan, seen),
        *_broken_addons(plan),
        *declined_findings(cluster),
        *_api_findings(context, request, phases, plan, seen),
        *repository_findings(cluster, phases, plan, seen.facts, fetch=fetch_document, now=datetime.now(UTC)),
    )
    if request.restores and cluster.can_move:  # A restore gives the only master its new address.
        findings = tuple(finding for finding in findings if not finding.ends_with_reset)
    if not request.follows:  # The plan that follows a removal is made while the node is still there.
        findings += tuple(unnamed_node_findings(cluster, orphans_of(cluster, seen.api).values()))
    orphans = (
        f"{name} is a node, but not in cluster.yaml. To remove it: mlops-infra {node.group} remove {name}"
        for name, node in orphans_of(cluster, seen.api).items()
    )
    stay: tuple[str, ...] = ()
    if cluster.is_adopted:
        known = {**{name: seen.of(name) for name in seen.facts}, API: seen.api}
        stay = left_alone(selected_phases(phases, selection), known, in_full=request.adopt)
    plan = replace(
        plan,
        problems=(*plan.problems, *problems_of(findings)),
        notes=(*plan.notes, *remarks_of(findings), *notes, *stay, *orphans),
    )
    return plan, findings


def refuse_late(
    plan: Plan,
    api: Facts,
    confirmed: Plan | None,
    *,
    declared: SiteContext,
    assumed: SiteContext,
    request: Request,
    phases: tuple[Phase, ...],
    seen: Observation,
) -> None:
    """Raises InfraError if the guards refuse `plan`, now that the API answers. It did not in `seen`.

    `confirmed`: the plan that the user has agreed to. Nothing is deleted beyond it.
    `assumed`: what the phases were made for, without knowing the versions and stores that run.
    """
    seen = replace(seen, api=api)
    running, _, _ = as_running(declared, seen, request.upgrade)
    if running.cluster != assumed.cluster:
        reasons = ["the cluster has versions or settings that `up` has to keep"]
    else:
        findings = (*drift(assumed.cluster, api), *_api_findings(assumed, request, phases, plan, seen))
        reasons = [finding.brief for finding in findings if finding.severity == "refuse"]
    if confirmed is not None:
        reasons += unconfirmed_deletions(plan, confirmed)
    if reasons:
        raise InfraError(
            "the API did not answer when the plan was made, and needs a new plan",
            details="\n".join(reasons),
            remedy="mlops-infra up",
        )


def _api_findings(
    context: SiteContext, request: Request, phases: tuple[Phase, ...], plan: Plan, seen: Observation
) -> Iterable[PreflightFinding]:
    yield from downgrade_findings(context.cluster, request, phases, plan, seen)
    yield from object_findings(context, request, phases, plan, seen.api)
    yield from access_findings(context.cluster, seen.api)


def _size_findings(
    cluster: Cluster, request: Request, phases: tuple[Phase, ...], plan: Plan, seen: Observation
) -> Iterable[PreflightFinding]:
    # The bare hosts of a restore look like those of a new platform.
    if request.restores:
        return
    reports = preflight.host_reports(cluster, seen.facts)
    yield from capacity_findings(cluster, phases, seen.facts, reports)
    for addon in having(GuardsPlans):
        yield from addon.host_findings(cluster, plan, seen.api, reports)


def _broken_addons(plan: Plan) -> Iterable[PreflightFinding]:
    changes = (change for step in plan.steps for change in step.changes if change.reason.startswith(BROKEN))
    return (PreflightFinding("", "warn", f"{change.title} {change.reason}") for change in changes)


def exit_code_of_plan(plan: Plan, hosts: int) -> ExitCode:
    """4 if no host responds, else 3 if some cannot be judged, else 2 if there is something to do."""
    silent = {p.host for p in plan.problems if p.unreachable}
    if hosts and len(silent) >= hosts:
        return ExitCode.UNREACHABLE
    if plan.problems:
        return ExitCode.PARTLY
    return ExitCode.DONE if plan.is_empty else ExitCode.CHANGES


def problems_of(findings: Iterable[PreflightFinding]) -> tuple[HostProblem, ...]:
    """Refusals, as problems of their hosts."""
    return tuple(HostProblem(f.host or ALL, f.brief, f.cause, f.remedy) for f in findings if f.severity == "refuse")


def remarks_of(findings: Iterable[PreflightFinding]) -> tuple[str, ...]:
    """Warnings and notes, one line for each kind of them."""
    hosts: dict[tuple[str, str], list[str]] = {}
    for found in findings:
        if found.severity != "refuse":
            remedy = f" ({found.remedy})" if found.remedy and found.severity == "warn" else ""
            hosts.setdefault((found.severity, found.brief + remedy), []).append(found.host or ALL)
    return tuple(f"{', '.join(names)}: {text}" for (_, text), names in hosts.items())


def refuse_problems(problems: Iterable[HostProblem], what: str = "Nothing was changed") -> None:
    """Raises InfraError with the first of these problems. `what` it means for the command."""
    for problem in problems:
        raise InfraError(f"{what}: {problem.brief}", host=problem.host, cause=problem.cause, remedy=problem.remedy)


def refuse(findings: Iterable[PreflightFinding]) -> None:
    """Raises InfraError while a finding forbids to write. It names all of them: with --json nothing else does."""
    refused = [f for f in findings if f.severity == "refuse"]
    if refused:
        hosts: dict[str, list[str]] = {}
        for f in refused:
            parts = filter(None, (f.brief, f.cause and f"  why: {f.cause}", f.remedy and f"  try: {f.remedy}"))
            hosts.setdefault("\n".join(parts), []).append(f.host or ALL)
        names = ", ".join(dict.fromkeys(name for several in hosts.values() for name in several))
        limit = "" if names == ALL else ", or leave these hosts out for now with `--limit HOST`"
        raise InfraError(
            f"Nothing was changed: preflight refuses {names}",
            details="\n".join(f"{', '.join(several)}: {text}" for text, several in hosts.items()),
            cause="The run would fail later, or interrupt what works.",
            remedy=f"Fix it and run again{limit}.",
        )
