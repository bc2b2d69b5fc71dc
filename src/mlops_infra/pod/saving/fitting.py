"""Copies those files of a draft for which the store has room. Scratch data gets only what the others leave."""

from __future__ import annotations

import math
import time
from collections.abc import Collection, Mapping

from mlops_infra.pod.common.notes import NoRoomError, obstacle
from mlops_infra.pod.common.web import RequestError
from mlops_infra.pod.contract.notes import LACKS_ROOM
from mlops_infra.pod.saving.allowance import Room
from mlops_infra.pod.saving.budget import over_budget
from mlops_infra.pod.saving.draft import Draft
from mlops_infra.pod.saving.results import Results
from mlops_infra.pod.saving.scan import Version
from mlops_infra.pod.saving.scratch import NO_ROOM, NOT_UPLOADED, first_portion
from mlops_infra.pod.saving.uploader import UNCHECKED_BYTES
from mlops_infra.pod.saving.watch import Observation
from mlops_infra.pod.snapshots.files import is_log
from mlops_infra.pod.snapshots.packs import SMALL
from mlops_infra.pod.snapshots.snapshot import is_below, parents_of


def copy_if_there_is_room(results: Results, files: Mapping[str, Version], seen: Observation, draft: Draft) -> None:
    """Copies the files, or notes those that have to wait so that the others fit."""
    additions, room = _measure(results, files, seen)
    if sum(version.size for version in additions.values()) > room.size:
        waiting = _beyond_room(results, additions, room.size)
        of_scratch = sum(results.copier.pack_sizes[pack] for pack in results.scratch_packs())
        if waiting == _beyond_room(results, additions, room.size + of_scratch) or not results.give_up_scratch(room.why):
            draft.waiting |= waiting
            draft.obstacle = room.why
        return
    try:
        results.copier.copy(files, seen, draft)
    except RequestError as error:
        if obstacle(error) in LACKS_ROOM and results.give_up_scratch(obstacle(error)):
            return
        results.make_room_after(error)
        raise


def copy_scratch(results: Results, files: Mapping[str, Version], seen: Observation, draft: Draft) -> None:
    """Copies scratch data after all else: in portions while the program runs, and only what fits."""
    if draft.waiting:
        skip_scratch(results, files, NO_ROOM if draft.obstacle in LACKS_ROOM else NOT_UPLOADED, draft)
        return
    is_paused = time.monotonic() < results.scratch_paused_until
    # The last snapshot tries once more, unless that has failed too.
    if results.scratch_paused_until == math.inf or (is_paused and not seen.ending):
        skip_scratch(results, files, NO_ROOM, draft)
        return
    additions, room = _measure(results, files, seen, is_scratch=True)
    if roots := _beyond_room(results, additions, room.size):
        skip_scratch(results, [path for path in files if is_below(path, roots)], NO_ROOM, draft, roots)
        return
    portion = files if seen.ending else first_portion(files)
    known = {*results.latest.entries, *results.project.code}
    draft.deferred |= {results.scratch.root_of(path, known) for path in files.keys() - portion.keys()}
    try:
        results.copier.copy(portion, seen, draft)
    except RequestError as error:
        lacks_room = obstacle(error) in LACKS_ROOM
        if seen.ending and not lacks_room:
            raise
        skip_scratch(results, files, NO_ROOM if lacks_room else NOT_UPLOADED, draft)
        if lacks_room:
            results.pause_scratch()


def skip_scratch(results: Results, files: Collection[str], why: str, draft: Draft, roots: Collection[str] = ()) -> None:
    """Leaves scratch data out, with its new folders, but with none above `roots`."""
    known = {*results.latest.entries, *results.project.code, *(parent for root in roots for parent in parents_of(root))}
    draft.skipped |= {results.scratch.root_of(path, known): why for path in files}
    draft.deferred -= draft.skipped.keys()


def _measure(
    results: Results, files: Mapping[str, Version], seen: Observation, *, is_scratch: bool = False
) -> tuple[dict[str, Version], Room]:
    """Returns each file with the size that it adds to the store, and the room that there is."""
    previous = results.latest.entries
    additions = dict(files)
    for path, version in files.items():
        if is_log(path) and path in previous:
            additions[path] = version._replace(size=max(version.size - previous[path].size, 0))
    size = sum(version.size for version in additions.values())
    # The other results of this snapshot are not in the store yet, and need their room too.
    reserved = sum(results.spool.packs().values()) if is_scratch and size > UNCHECKED_BYTES else 0
    staying = {pack: results.copier.pack_sizes[pack] for pack in results.copier.packs()}
    try:
        room = results.uploader.room_for(size + reserved, staying, results.wanted_packs(), is_scratch=is_scratch)
        room = room._replace(size=max(room.size - reserved, 0))
    except NoRoomError as error:
        room = Room(UNCHECKED_BYTES, obstacle(error))
    except RequestError:
        if seen.ending:
            raise
        room = Room(size, "")  # The spool takes them meanwhile, and the commit asks again.
    if size > room.size:
        # A file that was renamed, or changed in place, may be stored already in large part.
        stored_sizes = {entry.size for entry in previous.values()}
        for path, version in files.items():
            if version.size >= SMALL and not is_log(path) and (version.size in stored_sizes or path in previous):
                additions[path] = version._replace(size=results.copier.new_bytes(path, seen))
    return additions, room


def _beyond_room(results: Results, files: Mapping[str, Version], room: int) -> set[str]:
    """Returns what waits. In a folder that was there before, the small files do not wait for the large ones."""
    roots = over_budget(files, "", room).keys()
    known = {root for root in roots if root in results.latest.entries or root in results.project.code}
    inside = {path for path in files if is_below(path, known)}
    large = {path for path in inside if files[path].size >= SMALL}
    return (roots - known) | (large or inside)
