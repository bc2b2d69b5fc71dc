"""What a run takes over from the one that it resumes or repeats."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace

from mlops_infra.client.base.session import Session
from mlops_infra.client.runs.remove import check_not_removed
from mlops_infra.client.runs.runs import Run, wait_until_saved
from mlops_infra.client.runs.save_status import Kept, unsaved_error
from mlops_infra.client.runs.waiting_files import notes_by_run
from mlops_infra.errors import InfraError
from mlops_infra.pod.contract.recipe import NO_SAVE_LIMIT, Earlier, Recipe

_LIMIT_TAG = "mlops.save_limit"
_FORMER_DEFAULT_LIMIT = 5 * 2**30


def with_limit_tag(recipe: Recipe) -> Recipe:
    """Returns the recipe with the tag which says that somebody has chosen its save limit, if it has one."""
    if recipe.save_limit == NO_SAVE_LIMIT:
        return recipe
    return replace(recipe, tags=recipe.tags | {_LIMIT_TAG: str(recipe.save_limit)})


def without_default_limit(recipe: Recipe) -> Recipe:
    """Returns a stored recipe without the save limit that was only a default, and not its user's choice."""
    if recipe.save_limit == _FORMER_DEFAULT_LIMIT and _LIMIT_TAG not in recipe.tags:
        return replace(recipe, save_limit=NO_SAVE_LIMIT)
    return recipe


def wait_for_last_files(session: Session, run: Run, say: Callable[[str], None]) -> None:
    """Waits while a run's last files are uploaded. Raises InfraError if it still runs, or if they cannot be saved."""
    if run.state in ("waiting", "running"):
        remedy = f"Wait for it with `mlops wait {run.id}`, or stop it with `mlops stop {run.id}`."
        raise InfraError(f"{run.id} has not ended, so its files still change", remedy=remedy)
    wait_until_saved(session, [run], say)
    notes = [note for note in notes_by_run(session).get(run.id, ()) if not (note.is_lost or note.is_aside)]
    if error := unsaved_error(run, notes, ""):
        raise error


def starting_point(session: Session, run: Run, recipe: Recipe, snapshot: str, say: Callable[[str], None]) -> Earlier:
    """Returns where the files of an ended run with this recipe are. Raises InfraError if it has none to resume from."""
    check_not_removed(session, run.id, run.artifacts, say)
    kept = Kept.of(session, run, snapshot)
    if kept.is_late:
        raise InfraError(
            f"The snapshot {kept.name} of {run.id} cannot be resumed, because its node has returned too late",
            remedy=f"Fetch it with `mlops pull {run.id} --snapshot {kept.name}`, or choose another from its --list.",
        )
    if not kept.is_whole:
        raise InfraError(
            f"The snapshot {kept.name} of {run.id} cannot be resumed, because it lacks the files of some nodes",
            remedy=f"Choose another from `mlops pull {run.id} --list`, or start again: mlops run --again {run.id}",
        )
    if loss := kept.loss():
        say(f"{run.id}: {loss}")
    has_succeeded = run.state == "finished" and all(copy.snapshot.is_last for copy in kept.saved)
    if kept.saved and (snapshot or has_succeeded):
        return Earlier(run.id, run.artifacts, recipe.saved, kept.generation)
    if kept.saved or "outputs" in session.tracking.entries(run.artifacts):
        return Earlier(run.id, run.artifacts, recipe.saved)
    if recipe.resumes:
        return recipe.resumes  # It has ended before its program started.
    raise InfraError(f"{run.id} has saved no files", remedy=f"To start it from scratch: mlops run --again {run.id}")
