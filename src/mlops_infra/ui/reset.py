"""What a reset removes, and what it has removed, as text and as JSON."""

from __future__ import annotations

from typing import Any

from mlops_infra.app.backup.create import NewBundle
from mlops_infra.app.json_shapes import results_shape
from mlops_infra.app.nodes.reset import ResetDone, ResetPlan
from mlops_infra.common.sizes import size_text
from mlops_infra.core.foreign_work import foreign_work_shape
from mlops_infra.errors import ExitCode
from mlops_infra.terminal.console import Style, joined
from mlops_infra.ui.foreign_work import foreign_work_lines
from mlops_infra.ui.plan import hosts_text
from mlops_infra.ui.report import results_text, unfinished_text
from mlops_infra.ui.terminal import View, as_note, as_text

__all__ = ["reset_shape", "reset_views"]


def reset_views() -> dict[type, View]:
    return {
        ResetPlan: as_text(_plan_text),
        NewBundle: as_note(lambda done, style: f"{style.good('backup')} {done.bundle}  {size_text(done.size)}"),
        ResetDone: as_text(_done_text),
    }


def _plan_text(plan: ResetPlan, style: Style) -> str:
    hosts = hosts_text([host for host, paths in plan.paths.items() if paths])
    lines = [style.strong(f"The platform is uninstalled from: {hosts}")]
    lost = [f"the nodes {hosts_text(plan.nodes)}"] if plan.nodes else []
    lost += [f"all objects of the cluster, with etcd on {hosts_text(plan.etcd)}"] if plan.etcd else []
    lost += [f"the volume {name}" for name in plan.volumes]
    lost += [f"{count} backups that {host} has made itself" for host, count in plan.backups.items()]
    lines += [f"  {style.warn('lost:')} {what}" for what in lost]
    lines += [f"  {style.warn('warning:')} {one.brief}" for one in plan.unsaved if one.severity == "warn"]
    if plan.etcd:
        newest = f"from {plan.newest_backup:%Y-%m-%d %H:%M} UTC" if plan.newest_backup else "none"
        lines.append(f"The newest backup on this machine: {newest}")
    lines += foreign_work_lines(plan.proposal.plan.foreign_work, style)
    return joined([*lines, *_silent(plan, style)])


def _silent(plan: ResetPlan, style: Style) -> list[str]:
    return [
        f"{style.warn('not reset:')} {one.host} does not respond ({one.brief}), and keeps everything. "
        f"Before it is used again: mlops-infra reset {one.host}"
        for one in plan.silent
    ]


def _done_text(done: ResetDone, style: Style) -> str:
    lines = [results_text(done.run.results, style)]
    if done.run.exit_code is not ExitCode.DONE:
        lines.append(unfinished_text(done.run.exit_code))
    elif not done.run.changed:
        lines.append("Nothing to do: the hosts are bare.")
    else:
        lines.append(
            f"{style.good('done')}: the hosts are bare. Packages are still installed, but do not run. "
            "`mlops-infra up` builds a new platform"
            + (", `mlops-infra backup restore` brings the old one back." if done.backup else ".")
        )
    if done.dump:
        lines.append(f"The latest dump of the ML database was kept: {done.dump}")
    return joined([line for line in (*lines, *_silent(done.plan, style)) if line])


def reset_shape(done: ResetDone) -> dict[str, Any]:
    """The object of docs/reference/json.md."""
    return {
        "exit_code": int(done.exit_code),
        "removed": {host: list(paths) for host, paths in done.plan.paths.items()},
        "volumes": list(done.plan.volumes),
        "backup": str(done.backup.bundle) if done.backup else None,
        "ml_dump": str(done.dump) if done.dump else None,
        "silent": [one.host for one in done.plan.silent],
        "foreign_work": foreign_work_shape(done.plan.proposal.plan.foreign_work or ()),
        "results": results_shape(done.run.results),
    }
