"""The errors that stop only the commands that apply cluster.yaml. What a platform already has stops nothing."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable
from contextlib import suppress
from dataclasses import replace

from mlops_infra.app.scope import Request
from mlops_infra.app.site.context import SiteContext
from mlops_infra.app.site.pinned_manifests import check_pinned
from mlops_infra.app.site.record import Record
from mlops_infra.app.user_files.secrets_and_keys import secret_doubts
from mlops_infra.app.user_files.tls import check_tls
from mlops_infra.core import Facts, Phase
from mlops_infra.errors import ConfigError
from mlops_infra.model.load import load_text
from mlops_infra.model.loading.problem import ConfigProblems, Problem
from mlops_infra.phases.addon.capabilities import HasInputs, UserFiles
from mlops_infra.phases.addon.registry import having
from mlops_infra.phases.passes.waits import READY
from mlops_infra.phases.preflight.finding import PreflightFinding

__all__ = ["file_findings", "judge_files", "refuse_new_values", "refused_file_findings", "without_broken_addons"]


def judge_files(context: SiteContext, request: Request, record: Callable[[], Record]) -> tuple[PreflightFinding, ...]:
    """The warnings for a plan, before any host is observed. Raises ConfigProblems for what must not be applied."""
    # A restore applies the file of its bundle with `overwrite`, and before that only the phases for bare hosts.
    if not (request.restores and (request.overwrite or request.phases)):
        refuse_new_values(context, record)
    tls = list(check_tls(context.cluster, context.site.config.parent))
    _refuse(context, context.loaded.placed(one for one in tls if not one.warning))
    try:
        return (*_warnings(context.loaded.placed(tls)), *file_findings(context, request.phases))
    except ConfigProblems as error:
        if not request.restores:
            raise
        return (
            *_warnings(error.problems),
            *(PreflightFinding("", "warn", f"{name} stays as the backup has it") for name in _broken(context)),
        )


def without_broken_addons(phases: tuple[Phase, ...], context: SiteContext) -> tuple[Phase, ...]:
    """For a restore: an add-on is not applied without its files that have errors, which would remove their content."""
    broken = _broken(context)
    return tuple(
        replace(phase, steps=tuple(replace(step, resources=()) for step in phase.steps))
        if phase.name.removesuffix(READY) in broken
        else phase
        for phase in phases
    )


def refuse_new_values(context: SiteContext, record: Callable[[], Record]) -> None:
    """Raises ConfigProblems for harmful values, unless an earlier release has applied them to this platform."""
    harmful, applied = context.loaded.harmful, set()
    if not harmful:
        return
    with suppress(ConfigError):
        text = record().config
        before = load_text(text, context.loaded.path, extra_check=check_pinned, strict=False, running=context.running)
        applied = {(one.path, one.message) for one in before.harmful}
    _refuse(context, (one for one in harmful if (one.path, one.message) not in applied))


def file_findings(context: SiteContext, phases: Collection[str] | None = None) -> tuple[PreflightFinding, ...]:
    """The warnings about the files of add-ons and about secrets. Raises ConfigProblems for the errors."""
    files = _files(context, phases)
    found = [one for own in files.values() for one in own.findings]
    found += secret_doubts(context.cluster, context.site.config.parent) if files or phases is None else ()
    _refuse(context, context.loaded.placed(one for one in found if not one.warning))
    return _warnings(context.loaded.placed(found))


def refused_file_findings(context: SiteContext, request: Request, api: Facts) -> tuple[PreflightFinding, ...]:
    """Raises ConfigProblems for a file that its add-on cannot use; it is a warning if the platform has it already."""
    found: tuple[PreflightFinding, ...] = ()
    for addon, files in () if request.restores else _files(context, request.phases).items():
        applied = addon.applied_files(api)
        _refuse(context, context.loaded.placed(one for text, one in files.refused.items() if text not in applied))
        found += _warnings(context.loaded.placed(files.refused.values()))
    return found


def _files(context: SiteContext, phases: Collection[str] | None = None) -> dict[HasInputs, UserFiles]:
    chosen = (addon for addon in having(HasInputs, context.cluster) if phases is None or addon.name in phases)
    return {addon: addon.user_files(context.cluster, context.site.config.parent) for addon in chosen}


def _broken(context: SiteContext) -> list[str]:
    return [addon.name for addon, files in _files(context).items() if not all(one.warning for one in files.findings)]


def _refuse(context: SiteContext, problems: Iterable[Problem]) -> None:
    if found := list(problems):
        raise ConfigProblems(found, path=context.loaded.path)


def _warnings(problems: Iterable[Problem]) -> tuple[PreflightFinding, ...]:
    return tuple(PreflightFinding("", "warn", f"{one.mark}: {one.message}", "", one.hint) for one in problems)
