"""The errors that stop only the commands that apply cluster.yaml. What a platform already has stops nothing."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from contextlib import suppress
from dataclasses import replace

from mlops_infra.addons.monitoring.addon import NAME
from mlops_infra.addons.monitoring.prometheus import NAMESPACE
from mlops_infra.addons.monitoring.user_files import monitoring_files
from mlops_infra.app.scope import Request
from mlops_infra.app.site.context import SiteContext
from mlops_infra.app.site.pinned_manifests import check_pinned
from mlops_infra.app.site.record import Record
from mlops_infra.app.user_files.secrets_and_keys import secret_doubts
from mlops_infra.app.user_files.tls import check_tls
from mlops_infra.core import ApiObject, Facts, Phase
from mlops_infra.errors import ConfigError
from mlops_infra.model.load import load_text
from mlops_infra.model.loading.problem import ConfigProblems, Problem
from mlops_infra.phases.passes.waits import READY
from mlops_infra.phases.preflight.finding import PreflightFinding

__all__ = ["dashboard_findings", "file_findings", "judge_files", "refuse_new_values", "without_broken_monitoring"]

_DASHBOARDS = ApiObject("v1", "ConfigMap", "grafana-dashboards", NAMESPACE)


def judge_files(context: SiteContext, request: Request, record: Callable[[], Record]) -> tuple[PreflightFinding, ...]:
    """The warnings for a plan, before any host is observed. Raises ConfigProblems for what must not be applied."""
    # A restore applies the file of its bundle with `overwrite`, and before that only the phases for bare hosts.
    if not (request.restores and (request.overwrite or request.phases)):
        refuse_new_values(context, record)
    tls = list(check_tls(context.cluster, context.site.config.parent))
    _refuse(context, context.loaded.placed(one for one in tls if not one.warning))
    try:
        return (*_warnings(context.loaded.placed(tls)), *(file_findings(context) if _has_monitoring(request) else ()))
    except ConfigProblems as error:
        if not request.restores:
            raise
        return (*_warnings(error.problems), PreflightFinding("", "warn", "monitoring stays as the backup has it"))


def without_broken_monitoring(phases: tuple[Phase, ...], context: SiteContext) -> tuple[Phase, ...]:
    """For a restore: monitoring is not applied without the files that have errors, which would remove their rules."""
    if all(one.warning for one in monitoring_files(context.cluster, context.site.config.parent).findings):
        return phases
    return tuple(
        replace(phase, steps=tuple(replace(step, resources=()) for step in phase.steps))
        if phase.name.removesuffix(READY) == NAME
        else phase
        for phase in phases
    )


def refuse_new_values(context: SiteContext, record: Callable[[], Record]) -> None:
    """Raises ConfigProblems for harmful values, unless an earlier release has applied them to this platform."""
    harmful, applied = context.loaded.harmful, set()
    if not harmful:
        return
    with suppress(ConfigError):
        before = load_text(record().config, context.loaded.path, extra_check=check_pinned, strict=False)
        applied = {(one.path, one.message) for one in before.harmful}
    _refuse(context, (one for one in harmful if (one.path, one.message) not in applied))


def file_findings(context: SiteContext) -> tuple[PreflightFinding, ...]:
    """The warnings about the files of monitoring and about secrets. Raises ConfigProblems for the errors."""
    cluster, base = context.cluster, context.site.config.parent
    found = [*monitoring_files(cluster, base).findings, *secret_doubts(cluster, base)]
    _refuse(context, context.loaded.placed(one for one in found if not one.warning))
    return _warnings(context.loaded.placed(found))


def dashboard_findings(context: SiteContext, request: Request, api: Facts) -> tuple[PreflightFinding, ...]:
    """Raises ConfigProblems for a dashboard that Grafana cannot show; it is a warning if Grafana has it already."""
    if request.restores or not _has_monitoring(request):
        return ()
    refused = monitoring_files(context.cluster, context.site.config.parent).refused
    applied = ((api.value(_DASHBOARDS) or {}).get("data") or {}).values()
    _refuse(context, context.loaded.placed(one for text, one in refused.items() if text not in applied))
    return _warnings(context.loaded.placed(refused.values()))


def _has_monitoring(request: Request) -> bool:
    return request.phases is None or NAME in request.phases


def _refuse(context: SiteContext, problems: Iterable[Problem]) -> None:
    if found := list(problems):
        raise ConfigProblems(found, path=context.loaded.path)


def _warnings(problems: Iterable[Problem]) -> tuple[PreflightFinding, ...]:
    return tuple(PreflightFinding("", "warn", f"{one.mark}: {one.message}", "", one.hint) for one in problems)
