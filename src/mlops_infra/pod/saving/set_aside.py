"""Decides which stored files a restart does not get. They stay in the snapshot, as `NAME.partial`."""

from __future__ import annotations

import posixpath
import re
from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import replace
from typing import NamedTuple

from mlops_infra.pod.snapshots.files import is_log
from mlops_infra.pod.snapshots.generations import LAST_ROUND, round_of
from mlops_infra.pod.snapshots.history import Commit, Saved
from mlops_infra.pod.snapshots.snapshot import FOLDER, Entry, Snapshot, is_below, parents_of

PARTIAL = ".partial"
COMPLETE = ".mlops-complete"
"""The file with which a program declares that the checkpoint in its folder is complete."""
POINTER_SIZE = 4096
"""A smaller file beside a checkpoint may name it, as DeepSpeed's `latest` does."""
LONGEST_CHECKPOINT = 600
"""The seconds that a checkpoint may take from its first file to its last."""
_DIGITS = re.compile(r"\d+")
_CHECKPOINT = re.compile(r"^\d+$|(checkpoint|ch?kpt|step|epoch|iter|save|snapshot|model|weights)[a-z]*\D?\d", re.I)
_NO_CHECKPOINT = re.compile(r"(rank|node|shard|fold|seed|trial|lr)\D?\d", re.I)


class Restart(NamedTuple):
    """What a restart gets of a snapshot, and the incomplete checkpoint folders that are set aside in it."""

    saved: list[Saved]
    incomplete: frozenset[str] = frozenset()


def form_of(path: str, number: re.Pattern[str] = _DIGITS) -> tuple[str, str]:
    """Returns what the checkpoints of a series share: their folder, and their name without its numbers."""
    folder, name = posixpath.split(path)
    return folder, number.sub("0", name)


def _without_numbers(path: str) -> str:
    return _DIGITS.sub("0", path)


def numbers_in(path: str) -> list[int]:
    return [int(number) for number in _DIGITS.findall(posixpath.basename(path))]


def is_only_a_log(path: str) -> bool:
    # Megatron's pointer is latest_checkpointed_iteration.txt.
    return is_log(path) and "latest" not in posixpath.basename(path)


def whole_entries(entries: Mapping[str, Entry]) -> dict[str, Entry]:
    return {path: entry for path, entry in entries.items() if not entry.is_partial}


def partial_roots(entries: Mapping[str, Entry]) -> dict[str, str]:
    """Returns the outermost entries that are set aside, each with the path that it had."""
    partial = {path for path, entry in entries.items() if entry.is_partial}
    return {path: re.sub(r"(\.partial)+$", "", path) for path in partial if posixpath.dirname(path) not in partial}


def with_partial(entries: Mapping[str, Entry], aside: Mapping[str, Entry], roots: Collection[str]) -> dict[str, Entry]:
    """Returns the entries with those of `aside` under other names."""
    renamed = {}
    for path, entry in aside.items():
        root = next(root for root in (*reversed(list(parents_of(path))), path) if root in roots)
        name = root + PARTIAL
        while name in entries and not entries[name].is_partial:
            name += PARTIAL
        renamed[name + path[len(root) :]] = entry._replace(is_partial=True)
    files = {path for path, entry in renamed.items() if entry.kind != FOLDER}
    return {path: entry for path, entry in entries.items() if not is_below(path, files)} | renamed


def still_set_aside(previous: Mapping[str, Entry], entries: Mapping[str, Entry]) -> dict[str, Entry]:
    """Returns what the previous snapshot has set aside, without the files that the program has written again since."""
    if not (roots := partial_roots(previous)):
        return {}
    files = {path for path, entry in entries.items() if entry.kind != FOLDER}
    staying: set[str] = set()
    for name, entry in previous.items():
        if not entry.is_partial or entry.kind == FOLDER or is_below(name, files):
            continue
        root = next(root for root in (name, *parents_of(name)) if root in roots)
        path = roots[root] + name[len(root) :]
        if path not in entries or (path in previous and entries[path].mtime_ns == previous[path].mtime_ns):
            staying.update((name, *parents_of(name)))
    return {name: entry for name, entry in previous.items() if entry.is_partial and name in staying}


def with_companions(
    roots: Collection[str],
    present: Mapping[str, Entry],
    previous: Mapping[str, Entry],
    goes_with: Callable[[str, str], bool],
) -> set[str]:
    """Returns unfinished paths with their deleted predecessors, and with the changed files beside them.

    `goes_with` gets such a file and the unfinished path, and says whether they may belong to one checkpoint.
    """
    beside = defaultdict(list)
    for root in roots:
        beside[_without_numbers(posixpath.dirname(root))].append(root)
    found = set(roots)
    for path, entry in present.items():
        folder = posixpath.dirname(path)
        # Each rank may overwrite a folder of its own. A new file in a similar folder is of another checkpoint.
        similar = beside.get(_without_numbers(folder), ())
        neighbours = [root for root in similar if path in previous or posixpath.dirname(root) == folder]
        may_belong = neighbours and entry.kind != FOLDER and entry != previous.get(path) and not is_only_a_log(path)
        if may_belong and any(goes_with(path, root) for root in neighbours):
            found.add(path)
    # One copy may name only its shard of a new checkpoint, while another has deleted the old checkpoint already.
    new_folders = {folder for root in roots for folder in parents_of(root)} - previous.keys()
    forms = set(map(form_of, found | new_folders))
    return found | {path for path in previous.keys() - present.keys() if form_of(path) in forms}


def turned_back(
    present: Mapping[str, Entry], previous: Mapping[str, Entry], roots: Collection[str]
) -> dict[str, Entry]:
    """Returns the present entries, with the previous ones at and below these paths."""
    entries = {path: entry for path, entry in present.items() if not is_below(path, roots)}
    files = {path for path, entry in entries.items() if entry.kind != FOLDER}
    return entries | {
        path: entry for path, entry in previous.items() if is_below(path, roots) and not is_below(path, files)
    }


def _set_aside(
    copy: Saved, earlier: Sequence[Saved], roots: Collection[str], goes_with: Callable[[Entry, str], bool]
) -> Saved:
    before = next((part.snapshot for part in earlier if part.rank == copy.rank), Snapshot())
    entries = copy.snapshot.entries
    present = whole_entries(entries)
    previous = whole_entries(before.entries)
    in_place = set(copy.snapshot.in_place)
    roots = with_companions(
        roots, present, previous, lambda path, root: path not in in_place and goes_with(present[path], root)
    )
    # What the copy has set aside itself is newer than the state that it has kept.
    aside_already = {
        root
        for name, root in partial_roots(entries).items()
        if name not in before.entries or entries[name].mtime_ns > before.entries[name].mtime_ns
    }
    changed = {path for path, entry in entries.items() if entry != previous.get(path)}
    roots_to_keep = (roots & {*changed, *(folder for path in changed for folder in parents_of(path))}) - aside_already
    aside = {path: entry for path, entry in entries.items() if is_below(path, roots_to_keep)}
    entries = with_partial(turned_back(entries, previous, roots), aside, roots_to_keep)
    entries = without_emptied_folders(entries, roots, previous)
    sizes = before.packs | copy.snapshot.packs
    packs = {piece.pack: sizes[piece.pack] for entry in entries.values() for piece in entry.pieces}
    return replace(copy, snapshot=replace(copy.snapshot, entries=entries, packs=packs))


def without_emptied_folders(
    entries: Mapping[str, Entry], roots: Collection[str], previous: Mapping[str, Entry]
) -> dict[str, Entry]:
    """Leaves out the new folders whose files are all held back. A program would take one for a checkpoint."""
    around = {folder for root in roots for folder in parents_of(root)} - previous.keys()
    around = {path for path in around & entries.keys() if entries[path].kind == FOLDER and not entries[path].is_partial}
    filled = {folder for path in whole_entries(entries).keys() - around for folder in parents_of(path)}
    return {path: entry for path, entry in entries.items() if path not in around or path in filled}


def agreed(last: Sequence[Saved], previous: Sequence[Saved]) -> list[Saved]:
    """Returns the last parts of all copies, after what was unfinished in one has been set aside in each."""
    carried = {item for copy in previous for item in copy.snapshot.entries.items() if item[1].is_partial}
    roots: set[str] = set()
    for copy in last:
        entries = copy.snapshot.entries
        roots |= {root for name, root in partial_roots(entries).items() if (name, entries[name]) not in carried}
        roots |= copy.snapshot.lost.keys()
    roots |= _in_only_some(last, set(map(form_of, roots))) - _checkpoint_folders(previous).keys()
    began = {root: moment for copy in last for root, moment in copy.snapshot.began.items()}

    def goes_with(entry: Entry, root: str) -> bool:
        return root not in began or entry.mtime_ns / 1e9 < began[root] + LONGEST_CHECKPOINT

    return [_set_aside(copy, previous, roots, goes_with) for copy in last]


def _in_only_some(last: Sequence[Saved], series: Collection[tuple[str, str]]) -> set[str]:
    """Returns the checkpoints of these series that some of their writers lack.

    A copy falls back to its own last snapshot, and while the store was full these may differ between the copies.
    """
    folders = [set(_checkpoint_folders([copy])) for copy in last]
    candidates = {folder for own in folders for folder in own if form_of(folder) in series}
    found: set[str] = set()
    for copy, own in zip(last, folders, strict=True):
        written = set(map(form_of, (*own, *partial_roots(copy.snapshot.entries).values())))
        found |= {folder for folder in candidates - own if form_of(folder) in written}
    return found


def _checkpoint_folders(saved: Iterable[Saved]) -> dict[str, dict[str, Entry]]:
    """Returns the folders that are named like checkpoints, each with what all copies have in it."""
    entries = {}
    for copy in saved:
        # In a notebook a person names the folders, and chooses what to load.
        if copy.snapshot.outputs != ".":
            for path, entry in whole_entries(copy.snapshot.entries).items():
                entries[f"{path}{copy.rank}" if path.endswith(COMPLETE) else path] = entry
    found: dict[str, dict[str, Entry]] = {}
    for path, entry in entries.items():
        name = posixpath.basename(path)
        if entry.kind == FOLDER and _CHECKPOINT.search(name) and not _NO_CHECKPOINT.search(name):
            found[path] = {"": entry}
    for path, entry in entries.items():
        for folder in found.keys() & parents_of(path):
            found[folder][path[len(folder) + 1 :]] = entry
    return found


def _lacks_files(folder: str, paths: Iterable[str], of_predecessor: Iterable[str]) -> bool:
    def forms(names: Iterable[str]) -> Counter[str]:
        # Orbax names files by digests, and how many it writes varies.
        return Counter(_without_numbers(name) for name in names if not re.search("[0-9a-f]{16}", name))

    present = forms(paths)
    lacking = forms(of_predecessor) - present
    mark = f"{COMPLETE}0"
    if mark in present:
        return mark in lacking
    # A mere number may also be a class, with fewer samples than another.
    if posixpath.basename(folder).isdigit():
        return bool(lacking.keys() - present.keys())
    return bool(lacking)


def _restart(commit: Commit, previous: list[Saved], known: dict[str, dict[str, Entry]]) -> Restart:
    """Judges one snapshot. `known` has the checkpoint folders of the earlier ones, and gets those of this one."""
    present = _checkpoint_folders(commit.saved)
    available = present.keys() | _checkpoint_folders(previous).keys()
    # A folder that an earlier restart has set aside does not show what a whole checkpoint has.
    for copy in commit.saved:
        for folder in partial_roots(copy.snapshot.entries).values():
            known.pop(folder, None)
    known.update(present)
    series = defaultdict(list)
    for folder in sorted(known, key=numbers_in):
        series[form_of(folder)].append(folder)
    began = {}
    for folders in series.values():
        while folders and folders[-1] not in present:
            folders.pop()
        if available.intersection(folders[:-1]) and _lacks_files(folders[-1], present[folders[-1]], known[folders[-2]]):
            began[folders[-1]] = min(entry.mtime_ns for entry in present[folders[-1]].values())
    if not began:
        return Restart(commit.saved)

    def may_point_to(entry: Entry, folder: str) -> bool:
        return entry.size < POINTER_SIZE and entry.mtime_ns >= began[folder]

    return Restart([_set_aside(copy, previous, began, may_point_to) for copy in commit.saved], frozenset(began))


def restarts(commits: Sequence[Commit]) -> dict[int, Restart]:
    """Returns by generation what a restart would get of each whole snapshot. The newest commit is the first."""
    found = {}
    previous: list[Saved] = []
    known: dict[str, dict[str, Entry]] = {}
    for commit in reversed(commits):
        if commit.is_whole:
            found[commit.generation] = _restart(commit, previous, known)
            previous = found[commit.generation].saved
    return found


def needed_generations(commits: list[Commit]) -> set[int]:
    """Returns the generations that stay however short room is: the newest files, and what a restart gets instead."""
    judged = restarts(commits)
    needed = []
    incomplete: frozenset[str] | None = None
    for commit in commits:
        if not commit.is_whole:
            if incomplete is None:
                needed.append(commit)
            continue
        if incomplete is None and _awaits_agreement(commit):
            needed.append(commit)
            continue
        if judged[commit.generation].incomplete != incomplete:
            needed.append(commit)
        incomplete = judged[commit.generation].incomplete
        if not incomplete:
            break
    return {copy.generation for commit in needed for copy in commit.saved}


def _awaits_agreement(commit: Commit) -> bool:
    is_last_of_several = len(commit.saved) > 1 and round_of(commit.generation) == LAST_ROUND
    return is_last_of_several and any(
        copy.snapshot.lost or partial_roots(copy.snapshot.entries) for copy in commit.saved
    )
