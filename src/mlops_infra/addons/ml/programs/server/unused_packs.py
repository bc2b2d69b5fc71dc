"""What the timer deletes: the packs that no list names, and earlier snapshots where room is short."""

from collections.abc import Callable, Collection, Sequence
from contextlib import AbstractContextManager

from mlops_infra.addons.ml.programs.server.bucket import Object
from mlops_infra.addons.ml.programs.server.run_files import Workspace
from mlops_infra.addons.ml.programs.server.unused import SPARED_SECONDS, read_list
from mlops_infra.pod.saving.set_aside import needed_generations
from mlops_infra.pod.snapshots.generations import all_parts
from mlops_infra.pod.snapshots.history import Commit, Saved


def collect_packs(
    workspaces: Sequence[Workspace],
    short: Collection[str],
    now: float,
    locked: Callable[[str], AbstractContextManager[None]],
) -> int:
    """Returns the freed bytes. `short` has the roots of those that lack room.

    It raises before it has deleted anything if a list cannot be read.
    """
    plans = []
    for workspace in workspaces:
        packs = {item.path for item in workspace.unneeded(workspace.packs) if item.modified < now - SPARED_SECONDS}
        lists: dict[Object, set[str]] = {}
        if workspace.root in short:
            for folder in workspace.runs:
                lists |= _earlier_lists(workspace, folder)
        if packs or lists:
            plans.append((workspace, lists, packs.union(*lists.values())))
    freed = 0
    for workspace, lists, packs in plans:
        with locked(workspace.root):
            if lists:
                # Reading all lists takes long, and somebody may have resumed one of these runs meanwhile.
                present = workspace.listed_again()
                workspace.bucket.delete([item.path for item in lists if not present.is_in_use(item.path)])
            freed += workspace.delete_unneeded(packs)
    return freed


def _earlier_lists(workspace: Workspace, folder: str) -> dict[Object, set[str]]:
    """Returns the lists of an ended run that neither `pull` nor `--resume` takes by itself, each with its packs."""
    run = workspace.runs[folder]
    found = all_parts(run.names)
    whole = [parts for parts in found if parts.is_whole]
    if len(whole) < 2 or workspace.is_in_use(folder):
        return {}
    saved = {key: Saved(folder, *key, read_list(workspace.bucket, item.path)) for item, key in run.lists.items()}
    commits = [Commit(parts.generation, [saved[key] for key in sorted(parts.by_rank.items())]) for parts in whole]
    needed = needed_generations(commits) | {whole[0].generation}
    kept = {key for parts in found if parts.generation in needed or not parts.is_whole for key in parts.by_rank.items()}
    return {
        item: workspace.paths_of(folder, key[0], saved[key].snapshot.packs)
        for item, key in run.lists.items()
        if key not in kept and key[1] not in needed
    }
