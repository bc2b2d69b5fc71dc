"""A clone that is made ahead of time, so that a run gets its environment by a rename."""

from __future__ import annotations

import fcntl
import os
import shutil
from contextlib import suppress
from pathlib import Path
from threading import Event, Thread

from mlops_infra.pod.install import cloning
from mlops_infra.pod.node_cache.prepared import SPARE
from mlops_infra.pod.node_cache.pruning import Disk

_BOOT_ID = Path("/proc/sys/kernel/random/boot_id")
_HEAD_START = 3
"""The seconds for which a program has the node's cores and disk to itself."""
_LONGEST_DELAY = 5
"""The seconds for which a pod without GPUs stays for the spare, after its run has ended."""


class Spare:
    """The next clone of `original`, in the folder `prepared`. Programs will find it at `seen_at`.

    It is made from the original, never from a run's clone, and only one run gets it.
    A pod that `has_gpus` never stays for it, and so begins it at once.
    """

    def __init__(self, original: Path, prepared: Path, seen_at: Path, *, has_gpus: bool) -> None:
        self._original = original
        self._prepared = prepared
        self._seen_at = seen_at
        self._has_gpus = has_gpus
        # It links to the files of one installation, and a power cut may have emptied its own.
        installed = (original / "bin").stat().st_mtime_ns
        self.path = prepared / f"{SPARE}{original.name}-{installed}-{_BOOT_ID.read_text('ascii').strip()}"
        self._is_due = Event()
        self._maker = Thread(target=self._make_when_due, daemon=True)

    def take(self, place: Path) -> bool:
        """Moves it to a place in its volume. Returns False if there is none."""
        try:
            self.path.rename(place)
        except OSError:
            return False
        return True

    def make_soon(self) -> None:
        if self._has_gpus:
            self._is_due.set()
        self._maker.start()

    def complete(self) -> None:
        """Waits for what `make_soon` has begun, unless that would hold GPUs."""
        self._is_due.set()
        if self._maker.is_alive() and not self._has_gpus:
            self._maker.join(_LONGEST_DELAY)

    def _make_when_due(self) -> None:
        self._is_due.wait(_HEAD_START)
        # Without a spare, the next run makes its own clone.
        with suppress(OSError):
            self._prepared.mkdir(exist_ok=True)
            lock = os.open(self._prepared, os.O_RDONLY)
            try:
                fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
                self._make()
            finally:
                os.close(lock)

    def _make(self) -> None:
        if self.path.exists() or Disk.of(self._prepared).needs_pruning:
            return
        unfinished = self._prepared / "unfinished"
        shutil.rmtree(unfinished, ignore_errors=True)
        cloning.clone(self._original, unfinished, seen_at=self._seen_at)
        unfinished.rename(self.path)
