"""What the timer deletes: the packs that no list names."""

from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager

from mlops_infra.addons.ml.programs.server.run_files import Workspace
from mlops_infra.addons.ml.programs.server.unused import SPARED_SECONDS


def collect_packs(
    workspaces: Sequence[Workspace], now: float, locked: Callable[[str], AbstractContextManager[None]]
) -> int:
    """Returns the freed bytes. It raises before it has deleted anything if a list cannot be read."""
    plans = []
    for workspace in workspaces:
        packs = {item.path for item in workspace.unneeded(workspace.packs) if item.modified < now - SPARED_SECONDS}
        if packs:
            plans.append((workspace, packs))
    freed = 0
    for workspace, packs in plans:
        with locked(workspace.root):
            freed += workspace.delete_unneeded(packs)
    return freed
