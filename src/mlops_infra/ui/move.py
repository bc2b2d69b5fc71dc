"""What `masters move` prints."""

from __future__ import annotations

from typing import Any

from mlops_infra.app.restore.move import Move, Moved
from mlops_infra.app.restore.restore import RestorePlan
from mlops_infra.app.restore.run_restore import Restored
from mlops_infra.terminal.console import Style
from mlops_infra.ui.backup_restore import restore_views, restored_shape
from mlops_infra.ui.report import results_text
from mlops_infra.ui.terminal import View, as_text

__all__ = ["move_views", "moved_shape"]


def move_views(*, verbose: int) -> dict[type, View]:
    """A restore warns of what has changed since its backup. For a move nothing has, so that is not shown."""
    views = restore_views(verbose=verbose)
    views[RestorePlan] = lambda *_: None
    views[Restored] = lambda *_: None
    views[Move] = as_text(_move_text)
    views[Moved] = as_text(_moved_text)
    return views


def _move_text(move: Move, _: Style) -> str:
    return (
        f"{move.master} moves from {move.old} to {move.new}.\n"
        "This backs up its present state, and restores that with new certificates. Volumes, grants and keys stay."
    )


def _moved_text(moved: Moved, style: Style) -> str:
    """What has to change outside the platform, or how to continue."""
    run = moved.restored.run
    if moved.restored.proof is None:
        steps = results_text(run.results, style)
        return f"{steps}\nThe log is in {run.directory}. To continue: mlops-infra backup restore --roll-back"
    move = moved.move
    lines = [f"The platform is at {move.new}. What is left to change:"]
    if move.domain:
        lines.append(f"  DNS     Let *.{move.domain} lead to it. URLs and the keys of endpoints stay.")
    lines.append(f"  users   Replace {move.old} by {move.new} in each kubeconfig, and repeat `mlops login FILE`.")
    return "\n".join(lines)


def moved_shape(moved: Moved) -> dict[str, Any]:
    return {**restored_shape(moved.restored), "old_address": moved.move.old, "new_address": moved.move.new}
