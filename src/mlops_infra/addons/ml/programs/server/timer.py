"""One time of the masters' timer that collects packs, and the environments of served versions."""

import os
import sys
import time
from collections.abc import Sequence

from mlops_infra.addons.ml.programs.server.freeing import FAILURES, FreeingBucket, limit_memory, locked
from mlops_infra.addons.ml.programs.server.room import Room
from mlops_infra.addons.ml.programs.server.run_files import Workspace
from mlops_infra.addons.ml.programs.server.sizes import UnknownError, stored_sizes
from mlops_infra.addons.ml.programs.server.unused import unused_environments
from mlops_infra.addons.ml.programs.server.unused_packs import collect_packs
from mlops_infra.common.durations import time_text
from mlops_infra.common.sizes import size_text
from mlops_infra.pod.contract.store_needs import Need

_LAST = "packs_collected"
_PAUSE = 86400
_PAUSE_IF_SHORT = 1800
_AGE_OF_NEEDS = 600
"""A run that was submitted so few seconds ago may not have had its Job when the master asked."""


def collect_if_due(needs: Sequence[Need], *, is_forced: bool) -> str:
    """Returns what it has done, or exits with the reason. Reading all lists is too much work for every time."""
    limit_memory()
    now = time.time()
    bucket = FreeingBucket()
    sizes = stored_sizes()
    try:
        roots = {team: f"workspaces/{team}/" for team in bucket.folders("workspaces/")} | {"default": ""}
        is_short = any(need.lacks_room for need in needs) or any(map(_is_short, roots))
        last = sizes.fact(_LAST) or 0
        if not is_forced and now - last < (_PAUSE_IF_SHORT if is_short else _PAUSE):
            return f"The last collection was on {time_text(last)}."
        sizes.set_fact(_LAST, 0)
        # First, while the needs are only seconds old.
        environments = unused_environments(bucket, needs, now)
        bucket.delete([item.path for item in environments])
        in_use = {run for need in needs for run in need.runs}
        workspaces = [Workspace(bucket, root, in_use, now - _AGE_OF_NEEDS) for root in roots.values()]
        freed = collect_packs(workspaces, now, locked) + sum(item.size for item in environments)
        sizes.set_fact(_LAST, now)
    except (*FAILURES, UnknownError) as error:
        sys.exit(str(error))
    return f"Freed {size_text(freed)}."


def _is_short(workspace: str) -> bool:
    """Whether artifacts take more than four fifths of the room that they have in the store, or in this team's quota."""
    left = Room(stored_sizes(), has_limits="STORE_HAS_LIMITS" in os.environ).left_for(workspace)
    used = stored_sizes().by_workspace()
    if left.in_store is not None and 4 * left.in_store < used.total():
        return True
    return left.in_quota is not None and 4 * left.in_quota < used[workspace]
