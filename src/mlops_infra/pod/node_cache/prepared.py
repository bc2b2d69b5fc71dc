"""The folder in which agents leave what the next run on their node needs: resolutions and spare environments.

It lies beside the spools, because a rename cannot leave their volume, and because no program has that volume.
"""

from __future__ import annotations

import os
import time
import uuid
from contextlib import suppress
from pathlib import Path

from mlops_infra.pod.node_cache.guarded_walk import TO_CHANGE, entered, erase, look_at
from mlops_infra.pod.node_cache.pruning import Disk

PREPARED = ".prepared"
"""The folder's name. The dot tells it from a spool."""
SPARE = "spare-"
"""How the name of a complete spare environment starts."""
RESOLUTION_SECONDS = 600
"""How long a resolution is used again. PyPI lets uv keep its answers for as long."""
_SPARE_SECONDS = 86400
_MOST_SPARES = 4
_TRASH = "pruned-"


def prune_prepared(runs: Path) -> None:
    """Deletes what is old or too much in a namespace's folder `runs`, and everything if the disk needs room."""
    with suppress(FileNotFoundError), entered(runs, [PREPARED], TO_CHANGE) as folder:
        ages = _ages_in(folder)
        wanted = set() if Disk.of(runs).needs_pruning else _wanted(ages)
        for name in ages.keys() - wanted:
            # No run may take half of a spare.
            trash = f"{_TRASH}{uuid.uuid4().hex}"
            with suppress(OSError):
                os.rename(name, trash, src_dir_fd=folder, dst_dir_fd=folder)
                erase(folder, trash, [])


def _ages_in(folder: int) -> dict[str, float]:
    ages = {}
    for name in os.listdir(folder):
        with suppress(FileNotFoundError):
            ages[name] = abs(time.time() - look_at(folder, name).status.st_mtime)
    return ages


def _wanted(ages: dict[str, float]) -> set[str]:
    spares = [name for name in sorted(ages, key=ages.__getitem__) if name.startswith(SPARE)]
    newest = {name for name in spares[:_MOST_SPARES] if ages[name] < _SPARE_SECONDS}
    others = {name for name in ages if not name.startswith((SPARE, _TRASH)) and ages[name] < RESOLUTION_SECONDS}
    return newest | others
