"""What `masters move` prints."""

from __future__ import annotations

from typing import Any

from mlops_infra.app.restore.move import Move, Moved
from mlops_infra.ui.backup_restore import restored_shape

__all__ = ["move_text", "moved_shape", "moved_text"]


def move_text(move: Move) -> str:
    return (
        f"{move.master} moves from {move.old} to {move.new}.\n"
        "This backs up its present state, and restores that with new certificates. Volumes, grants and keys stay.\n"
    )


def moved_text(moved: Moved) -> str:
    """What has to change outside the platform. Nothing if the restore has stopped early."""
    if moved.restored.proof is None:
        return "To continue the move: mlops-infra backup restore --roll-back\n"
    move = moved.move
    lines = [f"The platform is at {move.new}. What is left to change:"]
    if move.domain:
        lines.append(f"  DNS     Let *.{move.domain} lead to it. URLs and the keys of endpoints stay.")
    lines.append(f"  users   Replace {move.old} by {move.new} in each kubeconfig, and repeat `mlops login FILE`.")
    return "\n".join(lines) + "\n"


def moved_shape(moved: Moved) -> dict[str, Any]:
    return {**restored_shape(moved.restored), "old_address": moved.move.old, "new_address": moved.move.new}
