"""The observation by which `doctor` judges a platform, with the plan that follows from it."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from typing import Any

from mlops_infra.app.platform import Platform
from mlops_infra.app.platform.planning import read_running
from mlops_infra.app.preflight_report import preflight_probes
from mlops_infra.app.scope import ProbesByHost, merged
from mlops_infra.app.site.guards import unknown_secrets
from mlops_infra.app.status import status_probes
from mlops_infra.app.user_files.before_apply import file_findings
from mlops_infra.core import API, Phase, Plan, Probe
from mlops_infra.engine.observation import Observation
from mlops_infra.engine.planner import plan_steps
from mlops_infra.errors import InfraError


@dataclass(frozen=True, slots=True)
class Survey:
    """One observation, and the plan that follows from it."""

    observation: Observation
    plan: Plan
    phases: tuple[Phase, ...]
    platform: Platform


def survey_platform(platform: Platform, more: ProbesByHost) -> Survey:
    """One observation with the queries of all phases, of the status and `more`, and the plan that follows from it.

    For those who judge by the same answers: one channel a host. Raises InfraError where the phases cannot be made.
    """
    file_findings(platform.context)  # without a broken file the plan would show its rules as removed
    platform.preconnect()
    queries = merged(merged(status_probes(platform.cluster), preflight_probes(platform.cluster)), more)
    assumed_values = platform.planned_values()
    assumed_secrets = platform.generated
    phases = platform.phases_of_up()
    engine = platform.engine_for(phases)
    seen = engine.observe(queries)
    asked = _asked_at_api(phases).union(queries.get(API, ()))
    if refusal := unknown_secrets(platform.learn_record(seen), platform.generated, seen):
        raise InfraError(refusal.brief, cause=refusal.cause, remedy=refusal.remedy)
    if assumed_values != platform.planned_values():
        engine.close()
        return survey_platform(platform, more)
    running = read_running(platform, seen)
    as_it_runs = platform.with_context(running.context)
    has_other_seed = running.seed != platform.cluster.hosts.masters[0].name
    if as_it_runs.context != platform.context or assumed_secrets != platform.generated or has_other_seed:
        phases = as_it_runs.phases_of_up(running.seed)
    if not _asked_at_api(phases) <= asked:
        engine.close()
        engine = as_it_runs.engine_for(phases)
        seen = engine.observe(queries)
    selection = engine.settings.selection
    chosen = frozenset(step.id for phase in phases for step in phase.steps if selection.takes(step.id))
    return Survey(seen, plan_steps(phases, seen, cluster=platform.cluster.name, chosen=chosen), phases, as_it_runs)


def _asked_at_api(phases: Iterable[Phase]) -> frozenset[Probe[Any]]:
    """The probes of the resources at the API. What runs can change the names of their objects."""
    steps = (step for phase in phases for step in phase.steps if step.host == API)
    return frozenset(probe for step in steps for resource in step.resources for probe in resource.probes())
