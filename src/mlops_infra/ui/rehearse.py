"""Text and JSON of a rehearsed upgrade."""

from __future__ import annotations

from typing import Any

from mlops_infra.app.restore.restore import RestorePlan
from mlops_infra.app.upgrade.rehearse import Rehearsed
from mlops_infra.common.durations import duration_text
from mlops_infra.errors import ExitCode
from mlops_infra.terminal.console import Style
from mlops_infra.ui.backup_restore import restore_views
from mlops_infra.ui.terminal import View, as_text, silent
from mlops_infra.ui.upgrade import upgrade_views, upgraded_shape

__all__ = ["rehearsal_views", "rehearsed_shape", "rehearsed_text"]

_SHOWN = 5


def rehearsal_views(*, verbose: int) -> dict[type, View]:
    """How the terminal prints the steps. The plan of the restore is about losses, and the copy has nothing to lose."""
    views = {**restore_views(verbose=verbose), **upgrade_views(verbose=verbose)}
    return {**views, RestorePlan: silent, Rehearsed: as_text(rehearsed_text)}


def rehearsed_text(done: Rehearsed, style: Style) -> str:
    """The times, failed requests, and what did not come back."""
    upgraded = done.upgraded
    lines = [
        "",
        style.strong(f"Rehearsal with {done.bundle.name}, on a copy of the hosts on this machine"),
        f"restored   Kubernetes {done.start} in {duration_text(done.restored.seconds)}",
    ]
    for version, seconds in (upgraded.finished if upgraded else {}).items():
        lines.append(f"upgraded   to {version} in {duration_text(seconds)}")
    for name, one in done.polled.items():
        word = style.warn(f"{len(one.failed)} failed") if one.failed else style.good("none failed")
        lines.append(f"{name.ljust(10)} {one.requests} requests, {word}")
        lines += [f"             after {at:.0f} s: {why}" for at, why in one.failed[:_SHOWN]]
    for name in done.lost:
        lines.append(f"{style.bad('not back:')}  {name}: ready before the upgrade, and not after it")
    if untried := (*done.never_ready, *done.silent):
        lines.append("Not tried, because they did not work on the copy before the upgrade either:")
        lines += [f"  {name}" for name in untried]
    if done.exit_code in (ExitCode.FAILED, ExitCode.INTERRUPTED):
        lines.append(f"{style.bad('not finished')}: see above; logs: {done.logs}")
    elif not done.checked:
        lines.append(f"{style.warn('to look at')}: what `up` and the smoke test report above")
    return "\n".join(lines)


def rehearsed_shape(done: Rehearsed) -> dict[str, Any]:
    return {
        "exit_code": int(done.exit_code),
        "bundle": str(done.bundle),
        "from": done.start,
        "restore_seconds": round(done.restored.seconds, 1),
        "upgrade": upgraded_shape(done.upgraded) if done.upgraded else None,
        "requests": {
            name: {"sent": one.requests, "failed": [{"at": at, "why": why} for at, why in one.failed]}
            for name, one in done.polled.items()
        },
        "not_back": list(done.lost),
        "never_ready": list(done.never_ready),
        "silent": list(done.silent),
        "logs": str(done.logs),
    }
