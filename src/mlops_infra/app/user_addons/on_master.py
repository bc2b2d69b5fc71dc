"""Renders against the cluster the charts that fail without it. Helm runs on a master, which keeps nothing of it."""

from __future__ import annotations

import json
import re
from base64 import b64encode
from collections.abc import Callable, Iterable, Iterator
from dataclasses import replace
from shlex import quote

from mlops_infra.app.user_addons.archive import files_in
from mlops_infra.app.user_addons.prepare import TEMPLATE_STOPS
from mlops_infra.core import API, MASK, Kind, Phase, Plan
from mlops_infra.errors import InfraError
from mlops_infra.phases.user_addons.helm import PROGRAM
from mlops_infra.phases.user_addons.inputs import Prepared
from mlops_infra.phases.user_addons.phase import NAME
from mlops_infra.phases.user_addons.resources import HelmRelease
from mlops_infra.render import render

__all__ = ["rendered_on_master"]

_FAILED = "failed:"
_PLACE = re.compile(r"[\w./-]+/templates/[\w./-]+(:\d+)?")


def rendered_on_master(phases: Iterable[Phase], plan: Plan, run: Callable[[str], str]) -> Iterator[Prepared]:
    """The unrendered charts that the plan installs or upgrades, as far as Helm can judge them now.

    `run` returns the output of a script on a master, or raises InfraError.
    """
    changed = {
        step.id.phase: change.kind
        for step in plan.steps
        for change in step.changes
        if step.id.host == API and not change.is_wait
    }
    for phase in (one for one in phases if changed.get(one.name) in (Kind.CREATE, Kind.UPDATE)):
        for release in (one for step in phase.steps for one in step.resources):
            if isinstance(release, HelmRelease) and release.chart.unrendered:
                is_new = changed[phase.name] is Kind.CREATE
                others = changed.keys() - {phase.name}
                earlier = [name for name in others if release.addon.needs or not name.startswith(f"{NAME}/")]
                # Helm installs the definitions in crds/ before it renders, but not in a dry run.
                may_heal = bool(earlier) or (is_new and any(files_in(release.chart.archive, "crds")))
                try:
                    yield _judged(release, run(_script(release, is_new=is_new)), may_heal=may_heal)
                except InfraError:
                    yield _without_preview(release, "no dry run was possible on a master")


def _judged(release: HelmRelease, output: str, *, may_heal: bool) -> Prepared:
    """`may_heal`: whether the run may yet make what the chart looks for."""
    addon, chart = release.addon, release.chart
    if not output.startswith(_FAILED):
        return Prepared(addon, tuple(chart.read(output)), replace(chart, unrendered="", has_read_cluster=True))
    said = _without_secrets(output, chart.archive)
    if may_heal or not TEMPLATE_STOPS.search(output):
        return _without_preview(release, f"the dry run with it fails too: {said}")
    return Prepared(addon, problem=f"{chart.name} {chart.version} fails in a dry run: {said}")


def _without_preview(release: HelmRelease, why: str) -> Prepared:
    return Prepared(release.addon, chart=replace(release.chart, unrendered=f"{release.chart.unrendered}; {why}"))


def _without_secrets(error: str, archive: bytes) -> str:
    """The place of Helm's error, and those of its words that the templates have: others may be from any Secret."""
    source = b" ".join(files_in(archive, "templates"))
    known = set(re.split(r'[\s"`]+', source.decode(errors="replace")))
    words = error.partition("Use --debug flag")[0].partition("): ")[2].split()
    place = found[0] if (found := _PLACE.search(error)) else "`helm template --dry-run=server` shows why"
    return " ".join([place, *(word if word in known else MASK for word in words)])


def _script(release: HelmRelease, *, is_new: bool) -> str:
    """It contains secrets. `printf` is built into the shell, so they are on no command line."""
    addon, chart = release.addon, release.chart
    return f"""\
{render("addons/helm.sh.j2", program=PROGRAM, name=addon.name, namespace=addon.namespace)}
folder=$(mktemp -d -p /var/tmp) && cd "$folder" || exit 1
trap 'rm -rf "$folder"' EXIT
trap 'exit 1' HUP TERM PIPE
export HOME="$folder"
if [ ! -x "$helm" ]; then
  helm=./helm
  printf %s {quote(release.helm.stdin.decode())} | ({release.helm.script.replace(PROGRAM, "./helm")}) >&2 || exit 1
fi
printf %s {b64encode(chart.archive).decode()} | base64 -d >chart.tgz || exit 1
{{ said=$(printf %s {quote(json.dumps(chart.values))} | "$helm" template "$name" chart.tgz --values=- \\
  --dry-run=server --is-upgrade={not is_new} --take-ownership --include-crds --skip-tests 2>&1 >&3) ||
  printf '{_FAILED}%s' "$said"; }} 3>&1
"""
