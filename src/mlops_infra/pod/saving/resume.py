"""Gives a new pod the files that its run has saved, or those of the run that it continues."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path

from mlops_infra.common.durations import time_text
from mlops_infra.common.text import some_of
from mlops_infra.pod.common.run_error import RunError
from mlops_infra.pod.common.tracking import Tracking
from mlops_infra.pod.contract.notes import Origin
from mlops_infra.pod.contract.recipe import Earlier
from mlops_infra.pod.saving.handover import write_project, write_state
from mlops_infra.pod.saving.reuse import offer
from mlops_infra.pod.saving.save_loop import Saver
from mlops_infra.pod.saving.scan import Scanner, Version
from mlops_infra.pod.saving.set_aside import COMPLETE, Restart, partial_roots, restarts
from mlops_infra.pod.snapshots.generations import (
    LAST_ROUND,
    attempt_of,
    generations,
    kept_mark,
    last_start,
    round_of,
    started_mark,
)
from mlops_infra.pod.snapshots.history import Commit, History, Saved, last_snapshots
from mlops_infra.pod.snapshots.packs import PackError, Progress, TakeLocal
from mlops_infra.pod.snapshots.restore import fetch_plain_files, restore
from mlops_infra.pod.snapshots.snapshot import FILE, FOLDER, Entry, Snapshot, is_below, parents_of


class OutdatedError(Exception):
    """An earlier pod, which is cut off from the API but not from the store, has committed a newer snapshot."""


@dataclass(frozen=True)
class Restored:
    """What a pod starts with."""

    base: Snapshot = field(default_factory=Snapshot)
    """The stored files that this pod's snapshots continue."""
    borrowed: dict[str, str] = field(default_factory=dict)
    of_others: dict[str, Entry] = field(default_factory=dict)
    """What other ranks save. This pod saves it only if it changes it."""
    files: frozenset[str] = frozenset()
    source: Restart = field(default_factory=lambda: Restart([]))
    is_inherited: bool = False
    """Whether the files are those of the run that it resumes."""


def take_over(history: History, origin: Origin) -> None:
    """Says that this pod waits no longer for the files of earlier ones. It has to do so before it reads the lists."""
    mark = started_mark(origin.rank, attempt_of(origin.generation))
    history.tracking.upload(f"{history.folder}/{mark}", b"")


def proposal(commits: list[Commit], names: Collection[str], origin: Origin) -> dict[str, int]:
    """Returns the number that this attempt needs at least, and the newest whole snapshot. All copies must agree."""
    earlier = [attempt_of(numbers[-1]) + 1 for numbers in generations(names).values()]
    earlier.append(last_start(names, origin.rank))
    return {
        "attempt": max([attempt_of(origin.generation), *earlier]),
        "newest": next((commit.generation for commit in commits if commit.is_whole), 0),
    }


def keep_untaken(history: History, rank: int, newest: int) -> None:
    """Marks this rank's last lists that are newer than the snapshot which the restart takes.

    They lack the parts of a lost node, which may still return. No other list has their files.
    """
    for generation in generations(history.names).get(rank, ()):
        if generation > newest and round_of(generation) == LAST_ROUND:
            history.tracking.upload(f"{history.folder}/{kept_mark(rank, generation)}", b"")


def choose(tracking: Tracking, commits: list[Commit], newest: int, earlier: Earlier | None) -> Restart:
    """Returns the run's own snapshot `newest`, or without one that of the run that it resumes."""
    if newest:
        if restart := restarts(commits).get(newest):
            return restart
        raise OutdatedError
    if earlier is None:
        return Restart([])
    whole = [commit for commit in History(tracking, earlier.artifacts).commits() if commit.is_whole]
    if not earlier.generation:
        return _beneath(earlier.overwritten, restarts(whole)[whole[0].generation]) if whole else Restart([])
    for commit in whole:
        if commit.generation == earlier.generation:
            return _beneath(earlier.overwritten, Restart(commit.saved))
    remedy = f"`mlops pull {earlier.id} --list` shows the snapshots that it has."
    raise RunError(f"The chosen snapshot of {earlier.id} is no longer in the store.", remedy)


def _beneath(files: Collection[str], source: Restart) -> Restart:
    """Returns the snapshots without what would replace or delete these files of the code."""
    if not files:
        return source
    own = set(files)
    folders = {folder for path in own for folder in parents_of(path)}

    def is_in_the_way(path: str, entry: Entry) -> bool:
        return is_below(path, own) or (path in folders and entry.kind != FOLDER)

    saved = []
    for copy in source.saved:
        deleted = tuple(path for path in copy.snapshot.deleted if path not in own and path not in folders)
        saved.append(replace(copy, snapshot=replace(copy.snapshot.without(is_in_the_way), deleted=deleted)))
    return source._replace(saved=saved)


def restore_run(
    tracking: Tracking,
    origin: Origin,
    source: Restart,
    earlier: Earlier | None,
    top: Path,
    *,
    progress: Progress | None = None,
    take_local: TakeLocal | None = None,
) -> Restored:
    """Restores the files of all ranks, because often the first one alone writes what all of them read."""
    if not source.saved:
        return _restore_plain_files(tracking, origin, earlier, top) if earlier else Restored()

    def is_own(copy: Saved) -> bool:
        return copy.rank == origin.rank or (copy.rank >= origin.nodes and origin.rank == 0)

    saved = sorted(source.saved, key=lambda copy: (not is_own(copy), copy.rank))
    is_inherited = saved[0].artifacts != origin.artifacts
    try:
        entries = restore(tracking, saved, top, progress, take_local, only_project=origin.kind == "release")
    except PackError:
        moment = max(copy.snapshot.time for copy in saved)
        if any(copy.snapshot.time > moment for copy in last_snapshots(tracking, origin.artifacts)):
            raise OutdatedError from None
        raise
    own = {path: stored.entry for path, stored in entries.items() if is_own(saved[stored.rank])}
    of_others = {path: stored.entry for path, stored in entries.items() if path not in own}
    files = frozenset(path for path, stored in entries.items() if stored.entry.kind != FOLDER)
    if not is_inherited:
        return Restored(saved[0].snapshot, dict(saved[0].borrowed), of_others, files, source)
    used = {piece.pack for entry in own.values() for piece in entry.pieces}
    sizes = {}
    borrowed = {}
    for copy in filter(is_own, saved):
        in_own_folder = tracking.entries(copy.packs_folder) if copy.borrowed else {}
        for pack in used & copy.snapshot.packs.keys():
            sizes[pack] = copy.snapshot.packs[pack]
            borrowed[pack] = copy.packs_folder if pack in in_own_folder else copy.borrowed.get(pack, copy.packs_folder)
    return Restored(Snapshot(own, sizes), borrowed, of_others, files, source, is_inherited=True)


def _restore_plain_files(tracking: Tracking, origin: Origin, earlier: Earlier, top: Path) -> Restored:
    """Restores a run that has plain files and no snapshot. The first rank saves them."""
    names = fetch_plain_files(tracking, earlier.artifacts, top / earlier.saved)
    files = frozenset(Path(earlier.saved, name).as_posix() for name in names)
    of_others = dict.fromkeys(files, Entry(FILE, 0, 0)) if origin.rank else {}
    return Restored(of_others=of_others, files=files, is_inherited=True)


def code_after(restored: Restored, scanner: Scanner, code: Mapping[str, Version]) -> dict[str, Version]:
    """Returns the code with the files of other ranks, of which also only changes are saved."""
    present = scanner.scan().versions if restored.of_others else {}
    return {**code, **{path: present[path] for path in restored.of_others.keys() & present.keys()}}


def begin_saving(saver: Saver, restored: Restored, *, needs_first: bool) -> None:
    """Makes the restored files the starting point of all snapshots. That is before the program starts."""
    results = saver.results
    seen = saver.watch.observe()
    results.uploader.borrowed = restored.borrowed
    results.adopt(restored.base, seen)
    write_state(results, seen)
    if needs_first or restored.source.saved or restored.files:
        saver.take_first(seen)
    offer(results.spool, "others", restored.of_others)
    write_project(results)


def refuse_older_files(restored: Restored, earlier: Earlier, code: Collection[str]) -> None:
    """Keeps a release from serving a file of the project in the place of the run's own, which was not saved."""
    unsaved = set[str]()
    for copy in restored.source.saved:
        for paths in copy.snapshot.leftovers.values():
            unsaved.update(copy.snapshot.left_out.keys() & paths)
    if older := sorted(unsaved.intersection(code).difference(earlier.overwritten)):
        raise RunError(
            f"{earlier.id} has changed files that were not saved, so the project's would be served: {some_of(older)}.",
            f"Fetch them with `mlops pull {earlier.id} --unsaved`, and serve all of its files without --resume.",
        )


def tell_about(
    restored: Restored, earlier: Earlier | None, code: Collection[str], node: str, say: Callable[[str], None]
) -> None:
    """Says with which files the program starts, and which it lacks."""
    snapshots = [copy.snapshot for copy in restored.source.saved]
    moment = max((snapshot.time for snapshot in snapshots), default=0)
    as_of = f", as of {time_text(moment)}" if moment else ""
    count = "1 file" if len(restored.files) == 1 else f"{len(restored.files)} files"
    if earlier and restored.is_inherited:
        say(f"starting with {count} of {earlier.id}{as_of}")
        deleted = {path for snapshot in snapshots for path in snapshot.deleted}
        if replaced := sorted(path for path in restored.files | deleted if path in code):
            say(f"these files of the project are replaced by those of that run: {some_of(replaced, 10)}")
    elif restored.files:
        say(f"started again on {node}, with the saved files ({count}{as_of})")
    for folder in sorted(restored.source.incomplete):
        say(
            f"{folder} lacks files that its predecessor has, so the program does not get it, but `mlops pull` does. "
            f"To declare a checkpoint complete, create the file {COMPLETE} in it."
        )
    if aside := sorted({name for snapshot in snapshots for name in partial_roots(snapshot.entries).values()}):
        say(f"these are set aside as unfinished, and are missing or older now: {some_of(aside, 10)}")
    if lacking := sorted({path for snapshot in snapshots for path in (*snapshot.left_out, *snapshot.lost)}):
        say(f"these were not kept, and are missing now, or as the project has them: {some_of(lacking, 10)}")
