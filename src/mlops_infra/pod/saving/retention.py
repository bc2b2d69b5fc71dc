"""Decides which earlier snapshots a run keeps, and settles the last one of a distributed run."""

from __future__ import annotations

from collections.abc import Mapping

from mlops_infra.pod.saving.set_aside import agreed, needed_generations
from mlops_infra.pod.snapshots.files import is_log
from mlops_infra.pod.snapshots.generations import (
    AGREED_ROUND,
    LAST_ROUND,
    attempt_of,
    generation_of,
    round_of,
    succeeded_copies,
)
from mlops_infra.pod.snapshots.history import Commit, History
from mlops_infra.pod.snapshots.snapshot import FILE, FOLDER, Entry

EARLIER_SNAPSHOTS = 3
_NOTABLE = 0.01
"""The part of the largest file's size that has to change."""


def differ_notably(older: Mapping[str, Entry], newer: Mapping[str, Entry]) -> bool:
    """Whether both are worth keeping. Otherwise a log or a status file would push out all earlier checkpoints."""
    changed = 0
    largest = 0
    for path in older.keys() | newer.keys():
        states = [entries[path] for entries in (older, newer) if path in entries]
        if len(states) == 1 and states[0].kind == FOLDER:
            return True
        if states[0].kind == FILE and not (is_log(path) and path in newer):
            size = max(entry.size for entry in states)
            largest = max(largest, size)
            if len(states) == 1 or (states[0].mtime_ns, states[0].size) != (states[1].mtime_ns, states[1].size):
                changed += size
    return changed > largest * _NOTABLE


def kept_commits(commits: list[Commit], earlier: int) -> list[Commit]:
    """Returns those that a restart needs, and up to so many earlier ones. The newest is the first.

    With any earlier ones, it also returns those from which the run has restarted.
    """
    needed = needed_generations(commits)
    kept: list[Commit] = []
    for commit in commits:
        has_place = 0 < len(kept) <= earlier and bool(_entries_of(commit))
        if commit.generation in needed or (has_place and differ_notably(_entries_of(commit), _entries_of(kept[-1]))):
            kept.append(commit)
    if not earlier:
        return kept
    wanted = {commit.generation for commit in kept} | _ends_of_attempts(commits)
    return [commit for commit in commits if commit.generation in wanted]


def _ends_of_attempts(commits: list[Commit]) -> set[int]:
    """Returns the generation of each attempt's newest whole snapshot.

    Nothing tells whether the next attempt has continued from it. A program that begins again at step 0 replaces the
    restored checkpoints by worse ones.
    """
    newest = {attempt_of(commit.generation): commit.generation for commit in reversed(commits) if commit.is_whole}
    return set(newest.values())


def _entries_of(commit: Commit) -> dict[str, Entry]:
    return {f"{copy.rank}/{path}": entry for copy in commit.saved for path, entry in copy.snapshot.entries.items()}


def settle(history: History) -> list[Commit]:
    """Returns a run's snapshots. If all copies have just ended, it first stores their agreed parts.

    The copies end at different times, so whoever finds all last parts does this. Each would store the same lists.
    """
    commits = history.commits()
    whole = [commit for commit in commits if commit.is_whole]
    if not whole or len(whole[0].saved) == 1 or round_of(whole[0].generation) != LAST_ROUND:
        return commits
    succeeded = succeeded_copies(history.names)
    last = [copy for copy in whole[0].saved if copy.rank not in succeeded]
    parts = agreed(last, whole[1].saved if whole[1:] else [])
    if parts == last:
        return commits
    for copy in parts:
        history.store(copy.rank, generation_of(attempt_of(whole[0].generation), AGREED_ROUND), copy.snapshot)
    return history.commits()
