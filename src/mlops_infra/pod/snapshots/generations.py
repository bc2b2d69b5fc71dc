"""Tells from the names in a run's folder `snapshots` which lists make up each of its snapshots.

    RANK-GENERATION.json.gz    one copy's part of a snapshot
    copies-COUNT               an empty mark: a generation counts only when this many copies have stored their part
    done-RANK-GENERATION       an empty mark: this copy has succeeded, and its last list is its part from then on
    lent                       an empty mark: another run shares packs of this one
    started-RANK-ATTEMPT       an empty mark: a new pod of this rank no longer waits for the files of earlier ones
    kept-RANK-GENERATION       an empty mark: the restart has not taken this last list, so no pod deletes it
    late-TIME[-RANK]/          the files that came too late for a restart, laid out like the artifacts of a run

A generation is the number of the run's attempt, followed by eight digits for the round. A stored run may also have
generations without rounds, and no marks. There the highest generation of each rank counts.
"""

from __future__ import annotations

import re
import time
from collections.abc import Collection, Iterable
from typing import NamedTuple

from mlops_infra.pod.snapshots.snapshot import LIST_SUFFIX

_ROUNDS = 10**8
LAST_ROUND = _ROUNDS - 2
"""The round of the list that a copy stores after its program has ended."""
AGREED_ROUND = _ROUNDS - 1
"""The round of the last lists once more, after what is unfinished in one copy has been set aside in all."""
LENT_MARK = "lent"
_LIST_NAME = re.compile(r"(\d+)-(\d+)\.json\.gz")
_COPIES = re.compile(r"copies-(\d{1,4})")
_DONE = re.compile(r"done-(\d+)-(\d+)")
_STARTED = re.compile(r"started-(\d+)-(\d+)")
LATE_NAME = r"late-[0-9-]+"


class Parts(NamedTuple):
    """The lists of one snapshot. `by_rank` has the generation of each, and `is_whole` says that no copy is missing."""

    generation: int
    by_rank: dict[int, int]
    is_whole: bool = True


def generation_of(attempt: int, round_: int) -> int:
    return attempt * _ROUNDS + round_


def attempt_of(generation: int) -> int:
    return generation // _ROUNDS


def round_of(generation: int) -> int:
    return generation % _ROUNDS


def has_rounds(generation: int) -> bool:
    """Whether it has the digits of a round. The other stored form is only the time of a pod in seconds."""
    return generation >= 10**12


def list_name(rank: int, generation: int) -> str:
    return f"{rank}-{generation}{LIST_SUFFIX}"


def copies_mark(count: int) -> str:
    return f"copies-{count}"


def done_mark(rank: int, generation: int) -> str:
    return f"done-{rank}-{generation}"


def started_mark(rank: int, attempt: int) -> str:
    return f"started-{rank}-{attempt}"


def kept_mark(rank: int, generation: int) -> str:
    return f"kept-{rank}-{generation}"


def last_start(names: Iterable[str], rank: int) -> int:
    """Returns the highest attempt among the marks of a rank's new pods, or 0."""
    return max((int(name[2]) for name in map(_STARTED.fullmatch, names) if name and int(name[1]) == rank), default=0)


def late_name(rank: int, generation: int) -> str:
    """Returns the name of a pod's late snapshot, for users and for the store. It has the pod's start in UTC."""
    started = attempt_of(generation) if has_rounds(generation) else generation
    name = time.strftime("late-%Y%m%d-%H%M%S", time.gmtime(started))
    return f"{name}-{rank}" if rank else name


def late_names(names: Iterable[str]) -> list[str]:
    return sorted((name for name in names if re.fullmatch(LATE_NAME, name)), reverse=True)


def generations(names: Iterable[str]) -> dict[int, list[int]]:
    """Returns the generations of each rank, the oldest first."""
    found: dict[int, list[int]] = {}
    for rank, generation in sorted((int(name[1]), int(name[2])) for name in map(_LIST_NAME.fullmatch, names) if name):
        found.setdefault(rank, []).append(generation)
    return found


def all_parts(names: Collection[str]) -> list[Parts]:
    """Returns the snapshots of a run, the newest first."""
    stored = generations(names)
    count = max((int(name[1]) for name in map(_COPIES.fullmatch, names) if name), default=1)
    if count == 1 and stored.keys() - {0}:
        # Under generations without rounds each copy has committed separately.
        latest = {rank: numbers[-1] for rank, numbers in stored.items()}
        return [Parts(max(latest.values()), latest)]
    found: dict[int, dict[int, int]] = {}
    for rank, numbers in stored.items():
        for generation in numbers:
            found.setdefault(generation, {})[rank] = generation
    for rank, since in succeeded_copies(names).items():
        for generation, by_rank in found.items():
            if generation >= since:
                by_rank.setdefault(rank, stored[rank][-1])
    return [Parts(number, found[number], len(found[number]) >= count) for number in sorted(found, reverse=True)]


def succeeded_copies(names: Collection[str]) -> dict[int, int]:
    """Returns by rank the first generation in which a copy has no longer taken part, because it had succeeded."""
    stored = generations(names)
    marks = [(int(name[1]), int(name[2])) for name in map(_DONE.fullmatch, names) if name]
    # A copy whose pod was lost just after its success runs again, and then has lists of a later attempt.
    return {rank: since for rank, since in marks if attempt_of(stored.get(rank, [0])[-1]) == attempt_of(since) > 0}


def current_parts(names: Collection[str]) -> dict[int, int]:
    """Returns the generation of each rank in the newest whole snapshot; nothing if there is none."""
    return next((parts.by_rank for parts in all_parts(names) if parts.is_whole), {})
