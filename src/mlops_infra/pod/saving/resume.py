"""Gives a new pod the files that its run has saved, or those of the run that it continues."""

from __future__ import annotations

import time
from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass, field
from pathlib import Path

from mlops_infra.pod.common.contract import Earlier
from mlops_infra.pod.common.text import some_of, time_text
from mlops_infra.pod.common.tracking import Tracking
from mlops_infra.pod.saving.scan import Scanner, Version
from mlops_infra.pod.saving.watch import Watch
from mlops_infra.pod.snapshots.history import Saved, last_snapshots
from mlops_infra.pod.snapshots.packs import PackError
from mlops_infra.pod.snapshots.restore import fetch_plain_files, restore
from mlops_infra.pod.snapshots.snapshot import FOLDER, Snapshot


class OutdatedError(Exception):
    """An earlier pod, which is cut off from the API but not from the store, has committed a newer snapshot."""


@dataclass(frozen=True)
class Restored:
    """What a pod starts with."""

    own: Saved | None = None
    """The last snapshot of this pod's rank in this run."""
    of_others: frozenset[str] = frozenset()
    """The paths that other ranks save. This pod saves them only if it changes them."""
    files: frozenset[str] = frozenset()
    snapshots: list[Snapshot] = field(default_factory=list)


def restore_run(
    tracking: Tracking, artifacts: str, earlier: Earlier | None, top: Path, *, rank: int, size: int
) -> Restored:
    """Restores the files of all ranks, because often the first one alone writes what all of them read."""
    saved = last_snapshots(tracking, artifacts)
    own = next((copy for copy in saved if copy.rank == rank), None)

    def heir(copy: Saved) -> int:
        return copy.rank if copy.rank < size else 0

    plain: list[str] = []
    # A rank's first snapshot has all that it has inherited.
    without_snapshot = set(range(size)) - {copy.rank for copy in saved}
    if earlier and without_snapshot:
        inherited = last_snapshots(tracking, earlier.artifacts)
        saved += (copy for copy in inherited if heir(copy) in without_snapshot)
        if not inherited and 0 in without_snapshot:
            names = fetch_plain_files(tracking, earlier.artifacts, top / earlier.saved)
            plain = [Path(earlier.saved, name).as_posix() for name in names]
    saved.sort(key=lambda copy: (heir(copy) != rank, copy.rank))
    try:
        entries = restore(tracking, saved, top)
    except PackError:
        if any(copy not in saved for copy in last_snapshots(tracking, artifacts)):
            raise OutdatedError from None
        raise
    of_others = {path for path, stored in entries.items() if heir(saved[stored.rank]) != rank}
    if rank:
        of_others.update(plain)
    files = {*plain, *(path for path, stored in entries.items() if stored.entry.kind != FOLDER)}
    return Restored(own, frozenset(of_others), frozenset(files), [copy.snapshot for copy in saved])


def watch_after(
    restored: Restored, scanner: Scanner, code: Mapping[str, Version], clock: Callable[[], float] = time.monotonic
) -> Watch:
    """Returns a watch for which the files of other ranks are a part of the code."""
    present = scanner.scan().versions if restored.of_others else {}
    return Watch(scanner, {**code, **{path: present[path] for path in restored.of_others & present.keys()}}, clock)


def tell_about(
    restored: Restored, earlier: Earlier | None, code: Collection[str], node: str, say: Callable[[str], None]
) -> None:
    """Says with which files the program starts, and which it lacks."""
    moment = max((snapshot.time for snapshot in restored.snapshots), default=0)
    as_of = f", as of {time_text(moment)}" if moment else ""
    count = "1 file" if len(restored.files) == 1 else f"{len(restored.files)} files"
    if earlier and not restored.own:
        say(f"starting with {count} of {earlier.id}{as_of}")
        deleted = {path for snapshot in restored.snapshots for path in snapshot.deleted}
        if replaced := sorted(path for path in restored.files | deleted if path in code):
            say(f"these files of the project are replaced by those of that run: {some_of(replaced, 10)}")
    elif restored.files:
        say(f"started again on {node}, with the saved files ({count}{as_of})")
    if lacking := sorted({path for snapshot in restored.snapshots for path in (*snapshot.left_out, *snapshot.lost)}):
        say(f"these were not kept, and are missing now: {some_of(lacking, 10)}")
