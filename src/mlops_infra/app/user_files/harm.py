"""The errors that stop only the commands that apply cluster.yaml. What a platform already has stops nothing."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from contextlib import suppress

from mlops_infra.app.site.context import SiteContext
from mlops_infra.app.site.pinned_manifests import check_pinned
from mlops_infra.app.site.record import Record
from mlops_infra.app.user_files.monitoring import monitoring_files
from mlops_infra.app.user_files.secrets_and_keys import secret_doubts
from mlops_infra.core import ApiObject, Facts
from mlops_infra.errors import ConfigError
from mlops_infra.model.load import load_text
from mlops_infra.model.loading.problem import ConfigProblems, Problem
from mlops_infra.phases.addons.monitoring.prometheus import NAMESPACE
from mlops_infra.phases.preflight.finding import PreflightFinding

__all__ = ["dashboard_findings", "file_findings", "refuse_new_values"]

_DASHBOARDS = ApiObject("v1", "ConfigMap", "grafana-dashboards", NAMESPACE)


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


def dashboard_findings(context: SiteContext, api: Facts) -> tuple[PreflightFinding, ...]:
    """Raises ConfigProblems for a dashboard that Grafana cannot show; it is a warning if Grafana has it already."""
    refused = monitoring_files(context.cluster, context.site.config.parent).refused
    applied = ((api.value(_DASHBOARDS) or {}).get("data") or {}).values()
    _refuse(context, context.loaded.placed(one for text, one in refused.items() if text not in applied))
    return _warnings(context.loaded.placed(refused.values()))


def _refuse(context: SiteContext, problems: Iterable[Problem]) -> None:
    if found := list(problems):
        raise ConfigProblems(found, path=context.loaded.path)


def _warnings(problems: Iterable[Problem]) -> tuple[PreflightFinding, ...]:
    return tuple(PreflightFinding("", "warn", f"{one.mark}: {one.message}", "", one.hint) for one in problems)
