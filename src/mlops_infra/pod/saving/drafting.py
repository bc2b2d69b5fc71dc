"""Chooses for each path whether the next snapshot has its present or its previous state, and has it copied."""

from __future__ import annotations

import posixpath
from collections import defaultdict
from collections.abc import Collection, Mapping

from mlops_infra.pod.common.notes import obstacle
from mlops_infra.pod.common.web import RequestError
from mlops_infra.pod.saving.budget import counted_size, over_budget
from mlops_infra.pod.saving.databases import JOURNALS
from mlops_infra.pod.saving.draft import Draft
from mlops_infra.pod.saving.fitting import copy_if_there_is_room, copy_scratch, skip_scratch
from mlops_infra.pod.saving.results import Results
from mlops_infra.pod.saving.scan import Version
from mlops_infra.pod.saving.scratch import FOLLOWS_UNSAVED, NOT_UPLOADED
from mlops_infra.pod.saving.set_aside import (
    turned_back,
    whole_entries,
    with_companions,
    with_partial,
    without_emptied_folders,
)
from mlops_infra.pod.saving.unfinished import Unfinished, may_belong_together
from mlops_infra.pod.saving.watch import Observation
from mlops_infra.pod.snapshots.packs import SMALL
from mlops_infra.pod.snapshots.snapshot import FILE, Entry, is_below

_BULK_FILES = 500
_BULK_BYTES = 128 * 2**20
"""So many new small files in one folder are stored in portions of this size, and others go between them."""


def take_draft(results: Results, seen: Observation, *, is_first: bool = False) -> Draft:
    """Copies what is whole while the program runs. Before its start, which `is_first` says, all is whole."""
    results.copier.forget_outdated(seen)
    draft = Draft(set(seen.unfinished), dict(seen.scan.unreadable))
    rules = Unfinished(seen, seen.changed, results.project.code) if is_first else results.rules(seen)
    # Copying may show that a file is being written, which changes the choice.
    while True:
        _skip_unreadable_scratch(results, draft)
        roots = rules.roots(draft.unfinished, draft.postponed) | rules.with_companions(draft.waiting)
        chosen = _choose(results, seen, roots | seen.scan.crowded | draft.locked, draft)
        if not (missing := _not_copied(results, chosen)):
            break
        if not _without_scratch(results, missing):
            copy_scratch(results, missing, seen, draft)
            continue
        missing = _without_scratch(results, missing)
        if not is_first and not draft.postponed:
            draft.postponed = _bulk_beyond_a_portion(missing, results.latest.entries, rules)
        files = {path: missing[path] for path in missing.keys() - draft.postponed}
        try:
            copy_if_there_is_room(results, files, seen, draft)
        except RequestError as error:
            draft.waiting.update(files)
            draft.obstacle = obstacle(error)
    draft.entries = {path: _entry(results, path, source) for path, source in chosen.items()}
    return draft


def take_last_draft(
    results: Results, seen: Observation, unfinished: Collection[str], *, with_scratch: bool = True
) -> Draft:
    """Copies all that fits after the program's end, with `unfinished` paths set aside. Raises RequestError."""
    results.copier.forget_outdated(seen)
    draft = Draft(lost=dict(seen.scan.unreadable))
    rules = results.rules(seen)
    while True:
        _skip_unreadable_scratch(results, draft)
        absent = draft.waiting | rules.predecessors_of(draft.lost) | draft.lost.keys()
        # What only belongs to a waiting file is stored now, because that one may never fit.
        held = rules.with_companions(draft.waiting) | set(unfinished)
        chosen = _choose(results, seen, absent | held, draft)
        aside = {
            path: version
            for path, version in seen.changed.items()
            if is_below(path, held) and not is_below(path, absent) and path not in results.copier.withheld
        }
        outputs = results.project.outputs
        too_large = over_budget(aside, outputs, results.project.limit - counted_size(chosen, outputs))
        draft.left_out |= dict.fromkeys(too_large, "it was unfinished, and exceeds --save-limit")
        unsaved = {*too_large, *draft.skipped}
        aside = {path: version for path, version in aside.items() if not is_below(path, unsaved)}
        missing = _not_copied(results, chosen)
        missing_aside = _not_copied(results, aside)
        if others := _without_scratch(results, missing) or _without_scratch(results, missing_aside):
            copy_if_there_is_room(results, others, seen, draft)
        elif not (missing or missing_aside):
            break
        elif with_scratch:
            copy_scratch(results, missing or missing_aside, seen, draft)
        else:
            skip_scratch(results, missing or missing_aside, NOT_UPLOADED, draft)
    for path in sorted(absent & seen.changed.keys()):
        draft.lost.setdefault(path, draft.obstacle)
    whole = {path: _entry(results, path, source) for path, source in chosen.items()}
    draft.entries = with_partial(whole, {path: _entry(results, path, aside[path]) for path in aside}, held)
    return draft


def hold_back(results: Results, draft: Draft, seen: Observation, ages: Mapping[str, float]) -> None:
    """Gives their previous state to the paths that any copy is writing, which it has begun so many seconds ago."""
    previous = whole_entries(results.latest.entries)

    def goes_with(path: str, root: str) -> bool:
        age = seen.time - seen.began.get(path, seen.time)
        return path not in seen.in_place and may_belong_together(ages[root] - age)

    roots = with_companions(ages, draft.entries, previous, goes_with)
    draft.entries = without_emptied_folders(turned_back(draft.entries, previous, roots), roots, previous)
    draft.held_back |= roots


def _choose(results: Results, seen: Observation, roots: set[str], draft: Draft) -> dict[str, Entry | Version]:
    """Returns the present state of each path, or below `roots` the previous one."""
    previous = whole_entries(results.latest.entries)
    roots = roots | draft.lost.keys()
    draft.skipped |= dict.fromkeys(results.scratch.marks_of(draft.skipped, seen.changed), FOLLOWS_UNSAVED)
    draft.deferred |= results.scratch.marks_of(draft.deferred, seen.changed)
    if scratch := draft.deferred | draft.skipped.keys():
        replaced = results.rules(seen).predecessors_of(scratch)
        roots |= scratch | results.scratch.paths_among({path: previous[path] for path in replaced})
    groups = [{path, *(path + ending for ending in JOURNALS)} for path in seen.databases]
    # A database and its journals are of one moment.
    for group in groups:
        if not roots.isdisjoint(group):
            roots |= group
    chosen: dict[str, Entry | Version] = {}
    chosen |= {path: version for path, version in seen.changed.items() if not is_below(path, roots)}
    withheld = dict(results.copier.withheld)
    for group in groups:
        for path in group & results.copier.withheld.keys():
            withheld |= dict.fromkeys(group & seen.changed.keys(), withheld[path])
    for path in withheld:
        chosen.pop(path, None)
    chosen |= {path: entry for path, entry in previous.items() if is_below(path, roots)}
    chosen, too_large = results.within_limit(chosen)
    for group in groups:
        if not group.isdisjoint(too_large):
            chosen = {path: source for path, source in chosen.items() if path not in group}
            chosen |= {path: previous[path] for path in group & previous.keys()}
    draft.held_back = roots
    draft.left_out = draft.skipped | too_large | seen.scan.left_out | withheld
    return chosen


def _without_scratch(results: Results, files: Mapping[str, Version]) -> dict[str, Version]:
    return {path: version for path, version in files.items() if not results.scratch.has(path)}


def _skip_unreadable_scratch(results: Results, draft: Draft) -> None:
    for path in list(draft.lost):
        if results.scratch.has(path, is_folder=True):
            draft.skipped[path] = f"it cannot be read ({draft.lost.pop(path)})"


def _not_copied(results: Results, chosen: Mapping[str, Entry | Version]) -> dict[str, Version]:
    present = {path: source for path, source in chosen.items() if isinstance(source, Version)}
    return {path: present[path] for path in present if present[path].kind == FILE and path not in results.copier.copied}


def _entry(results: Results, path: str, source: Entry | Version) -> Entry:
    if isinstance(source, Entry):
        return source
    if source.kind == FILE:
        return results.copier.copied[path].entry
    return Entry(source.kind, source.mode, source.mtime_ns, target=source.target)


def _bulk_beyond_a_portion(files: Mapping[str, Version], previous: Collection[str], rules: Unfinished) -> set[str]:
    """Returns the new small files that wait for a later snapshot, so that they do not hold up a checkpoint."""
    groups = defaultdict(list)
    for path, version in files.items():
        if version.size < SMALL and path not in previous:
            groups[rules.outermost_new_folder(path) or posixpath.dirname(path)].append(path)
    postponed, room = set(), _BULK_BYTES
    for path in sorted(path for group in groups.values() if len(group) > _BULK_FILES for path in group):
        room -= files[path].size
        if room < 0:
            postponed.add(path)
    return postponed
