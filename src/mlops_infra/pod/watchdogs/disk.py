"""Watches what a program writes to its pod's disk besides the project's folder."""

from __future__ import annotations

import shutil
import subprocess
import time
from collections.abc import Callable, Iterable
from contextlib import suppress
from pathlib import Path

from mlops_infra.common.sizes import size_text
from mlops_infra.common.text import some_of
from mlops_infra.pod.common.environment import WORK
from mlops_infra.pod.common.web import RequestError
from mlops_infra.pod.contract.reserves import Reserves
from mlops_infra.pod.node_cache.leftovers import is_large_cache


def _used_by(paths: Iterable[Path]) -> int:
    said = subprocess.run(["du", "-skc", "--", *paths], capture_output=True, check=False).stdout
    return int(said.splitlines()[-1].split()[0]) * 1024


def watch_disk(scratch: Iterable[Path], take_blame: Callable[[], None]) -> None:
    """Calls `take_blame` once the node's disk is nearly full, mostly with this pod's files.

    The kubelet's message about an eviction does not count a pod's volumes, and then there is no time to measure.
    """
    while True:
        disk = shutil.disk_usage(WORK)
        if disk.free > Reserves.in_pod(disk.total).warning:
            time.sleep(0.5)
            continue
        began = time.monotonic()
        with suppress(RequestError):
            if _used_by(scratch) * 2 > disk.used:
                take_blame()
                return
        time.sleep(max(5, 20 * (time.monotonic() - began)))


class HomeCache:
    """Names what is large in ~/.cache, which is not saved. Some projects keep their checkpoints there."""

    def __init__(self, say: Callable[[str], None]) -> None:
        self._say = say
        self._named: set[Path] = set()

    def name_large_files(self) -> None:
        paths = []
        with suppress(OSError):  # The program may just be deleting the folder.
            paths = [path for path in sorted(WORK.glob(".cache/*")) if path not in self._named and is_large_cache(path)]
        if paths:
            names = some_of(f"~/{path.relative_to(WORK)}" for path in paths)
            self._say(
                f"not kept, because it is in a cache: {names} ({size_text(_used_by(paths))}). "
                "To keep such files, write them to outputs/."
            )
            self._named.update(paths)
