"""Whether a run fails when the kernel kills one of its processes for memory, although its program exits with 0."""

from __future__ import annotations

from mlops_infra.pod.contract.jobs import SCHEDULE_TAG
from mlops_infra.pod.contract.recipe import Recipe

OOM_KILLS_TAG = "mlops.oom_kills"
"""The tag of a recipe with one of the two values below. Recipes before release 0.7 lack it."""
ALLOWED = "allowed"
FAIL = "fail"


def fails_after_oom_kill(recipe: Recipe) -> bool:
    """A notebook never does, and neither does the run of a schedule that was stored before it could choose."""
    if recipe.kind != "run":
        return False
    if OOM_KILLS_TAG in recipe.tags:
        return recipe.tags[OOM_KILLS_TAG] != ALLOWED
    return SCHEDULE_TAG not in recipe.tags


def tags_below(outer: Recipe, inner: Recipe) -> dict[str, str]:
    """Returns the tags of a run that another starts. The runs that such a stored schedule starts are exempt too."""
    if SCHEDULE_TAG in outer.tags and OOM_KILLS_TAG not in outer.tags:
        return inner.tags | {OOM_KILLS_TAG: ALLOWED}
    return inner.tags
