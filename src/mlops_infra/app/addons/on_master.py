"""Renders against the cluster the charts that fail without it. Helm runs on a master, which keeps nothing of it."""

from __future__ import annotations

import io
import json
import tarfile
from base64 import b64encode
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from dataclasses import replace
from functools import reduce
from operator import getitem
from shlex import quote

from mlops_infra.app.addons.prepare import TEMPLATE_STOPS, without_secrets
from mlops_infra.core import API, Kind, Phase, Plan
from mlops_infra.errors import InfraError
from mlops_infra.phases.addons.user.helm import PROGRAM
from mlops_infra.phases.addons.user.inputs import Prepared
from mlops_infra.phases.addons.user.phase import NAME
from mlops_infra.phases.addons.user.resources import HelmRelease
from mlops_infra.render import render

__all__ = ["rendered_on_master"]

_FAILED = "failed:"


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
                earlier = [name for name in others if release.addon.needs or not name.startswith(NAME)]
                may_heal = bool(earlier) or (is_new and _has_crds(release.chart.archive))
                with suppress(InfraError):
                    yield _judged(release, run(_script(release, is_new=is_new)), may_heal=may_heal)


def _judged(release: HelmRelease, output: str, *, may_heal: bool) -> Prepared:
    """`may_heal`: whether the run may yet make what the chart looks for."""
    addon, chart = release.addon, release.chart
    if not output.startswith(_FAILED):
        return Prepared(addon, tuple(chart.read(output)), replace(chart, unrendered="", has_read_cluster=True))
    if may_heal or not TEMPLATE_STOPS.search(output):
        return Prepared(addon, chart=chart)
    secrets = (str(reduce(getitem, path.split("."), chart.values)) for path in addon.secrets)
    said = without_secrets(output, secrets).partition("Error: ")[2].partition("Use --debug flag")[0]
    return Prepared(addon, problem=f"{chart.name} {chart.version} fails with the cluster too: {' '.join(said.split())}")


def _has_crds(archive: bytes) -> bool:
    """Helm installs those of crds/ before it renders, but not in a dry run."""
    with tarfile.open(fileobj=io.BytesIO(archive)) as tar:
        return any("/crds/" in name for name in tar.getnames())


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
