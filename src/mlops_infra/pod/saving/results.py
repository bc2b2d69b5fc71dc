"""Takes snapshots of what the program has created or changed."""

from __future__ import annotations

import math
import posixpath
import time
from collections import defaultdict
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace

from mlops_infra.pod.common.notes import NoRoomError, obstacle
from mlops_infra.pod.common.web import RequestError
from mlops_infra.pod.contract.notes import LACKS_ROOM, OTHERS_FILL_DISK
from mlops_infra.pod.saving.allowance import Room
from mlops_infra.pod.saving.budget import counted_size, over_budget, within_limit
from mlops_infra.pod.saving.copying import Copier, Copy, Failures, uses
from mlops_infra.pod.saving.databases import JOURNALS
from mlops_infra.pod.saving.scan import Version
from mlops_infra.pod.saving.scratch import FOLLOWS_UNSAVED, NO_ROOM, NOT_UPLOADED, Scratch, first_portion
from mlops_infra.pod.saving.set_aside import (
    still_set_aside,
    turned_back,
    whole_entries,
    with_companions,
    with_partial,
    without_emptied_folders,
)
from mlops_infra.pod.saving.tmp_paths import TmpPaths
from mlops_infra.pod.saving.unfinished import Unfinished, may_belong_together
from mlops_infra.pod.saving.uploader import UNCHECKED_BYTES, MissingPacksError, Uploader
from mlops_infra.pod.saving.watch import Observation
from mlops_infra.pod.saving.withheld import Fingerprint
from mlops_infra.pod.snapshots.files import is_log
from mlops_infra.pod.snapshots.home import is_in_home
from mlops_infra.pod.snapshots.packs import SMALL
from mlops_infra.pod.snapshots.snapshot import FILE, FOLDER, Entry, Snapshot, is_below, parents_of
from mlops_infra.pod.snapshots.spool import Spool

_BULK_FILES, _BULK_BYTES = 500, 128 * 2**20
"""So many new small files in one folder are stored in portions of this size, and others go between them."""
MOST_NAMED = 100
_SCRATCH_PAUSE = 1800
"""The seconds for which no scratch data is uploaded, after it has taken room that was needed."""


@dataclass(frozen=True)
class Project:
    """What all snapshots of a pod share. `code` is the folder before the program, and `limit` is `--save-limit`.

    `secrets` withhold scratch data and files of the home folder. `unsent` and `tmp` name the scratch data.
    """

    code: Mapping[str, Version]
    outputs: str
    ignored: Mapping[str, str]
    limit: int
    secrets: Sequence[Fingerprint] = ()
    unsent: Mapping[str, str] = field(default_factory=dict)
    tmp: TmpPaths = field(default_factory=TmpPaths)


@dataclass
class Draft(Failures):
    """A snapshot whose files are in packs."""

    entries: dict[str, Entry] = field(default_factory=dict)
    held_back: set[str] = field(default_factory=set)
    """The paths that have their previous state in it."""
    left_out: dict[str, str] = field(default_factory=dict)
    postponed: set[str] = field(default_factory=set)
    """The small files that wait for the next portion."""
    waiting: set[str] = field(default_factory=set)
    """The whole files and folders that wait, because of `obstacle`."""
    obstacle: str = ""
    skipped: dict[str, str] = field(default_factory=dict)
    """By path, why scratch data keeps its previous state. Nothing waits for it."""
    deferred: set[str] = field(default_factory=set)
    """The scratch data that waits for the next portion."""

    @property
    def has_next_portion(self) -> bool:
        return bool(self.postponed or self.deferred)


class Results:
    """The snapshots of one pod. At first `latest` has only the fields that they all share."""

    def __init__(self, project: Project, latest: Snapshot, copier: Copier, uploader: Uploader, spool: Spool) -> None:
        self.project = project
        self.latest = latest
        self.copier = copier
        self.uploader = uploader
        self.spool = spool
        self.scratch = Scratch(project.unsent, project.outputs)
        # People also keep a file from being sent because it has their key.
        copier.may_withhold = lambda path: is_in_home(path) or self.scratch.has(path)
        self._scratch_paused_until = 0.0

    def adopt(self, restored: Snapshot, seen: Observation) -> None:
        """Continues a snapshot whose packs are stored, and whose files are in the folder."""
        self.latest = replace(self.latest, entries=restored.entries, packs=restored.packs, leftovers=restored.leftovers)
        self.copier.pack_sizes = dict(restored.packs)
        for path, entry in whole_entries(restored.entries).items():
            if entry.kind == FILE and path in seen.changed and path not in seen.databases:
                self.copier.copied[path] = Copy(seen.changed[path], entry)

    def rules(self, seen: Observation) -> Unfinished:
        return Unfinished(seen, whole_entries(self.latest.entries), self.project.code)

    def draft(self, seen: Observation, *, is_first: bool = False) -> Draft:
        """Copies what is whole while the program runs. Before its start, which `is_first` says, all is whole."""
        self.copier.forget_outdated(seen)
        draft = Draft(set(seen.unfinished), dict(seen.scan.unreadable))
        rules = Unfinished(seen, seen.changed, self.project.code) if is_first else self.rules(seen)
        # Copying may show that a file is being written, which changes the choice.
        while True:
            self._skip_unreadable_scratch(draft)
            roots = rules.roots(draft.unfinished, draft.postponed) | rules.with_companions(draft.waiting)
            chosen = self._choose(seen, roots | seen.scan.crowded | draft.locked, draft)
            if not (missing := self._not_copied(chosen)):
                break
            if not self._without_scratch(missing):
                self._copy_scratch(missing, seen, draft)
                continue
            missing = self._without_scratch(missing)
            if not is_first and not draft.postponed:
                draft.postponed = _bulk_beyond_a_portion(missing, self.latest.entries, rules)
            files = {path: missing[path] for path in missing.keys() - draft.postponed}
            try:
                self._copy_if_there_is_room(files, seen, draft)
            except RequestError as error:
                draft.waiting.update(files)
                draft.obstacle = obstacle(error)
        draft.entries = {path: self._entry(path, source) for path, source in chosen.items()}
        return draft

    def last_draft(self, seen: Observation, unfinished: Collection[str], *, with_scratch: bool = True) -> Draft:
        """Copies all that fits after the program's end, with `unfinished` paths set aside. Raises RequestError."""
        self.copier.forget_outdated(seen)
        draft = Draft(lost=dict(seen.scan.unreadable))
        rules = self.rules(seen)
        while True:
            self._skip_unreadable_scratch(draft)
            absent = draft.waiting | rules.predecessors_of(draft.lost) | draft.lost.keys()
            # What only belongs to a waiting file is stored now, because that one may never fit.
            held = rules.with_companions(draft.waiting) | set(unfinished)
            chosen = self._choose(seen, absent | held, draft)
            aside = {
                path: version
                for path, version in seen.changed.items()
                if is_below(path, held) and not is_below(path, absent) and path not in self.copier.withheld
            }
            outputs = self.project.outputs
            too_large = over_budget(aside, outputs, self.project.limit - counted_size(chosen, outputs))
            draft.left_out |= dict.fromkeys(too_large, "it was unfinished, and exceeds --save-limit")
            unsaved = {*too_large, *draft.skipped}
            aside = {path: version for path, version in aside.items() if not is_below(path, unsaved)}
            missing = self._not_copied(chosen)
            missing_aside = self._not_copied(aside)
            if others := self._without_scratch(missing) or self._without_scratch(missing_aside):
                self._copy_if_there_is_room(others, seen, draft)
            elif not (missing or missing_aside):
                break
            elif with_scratch:
                self._copy_scratch(missing or missing_aside, seen, draft)
            else:
                self._skip(missing or missing_aside, NOT_UPLOADED, draft)
        for path in sorted(absent & seen.changed.keys()):
            draft.lost.setdefault(path, draft.obstacle)
        whole = {path: self._entry(path, source) for path, source in chosen.items()}
        draft.entries = with_partial(whole, {path: self._entry(path, aside[path]) for path in aside}, held)
        return draft

    def hold_back(self, draft: Draft, seen: Observation, ages: Mapping[str, float]) -> None:
        """Gives their previous state to the paths that any copy is writing, which it has begun so many seconds ago."""
        previous = whole_entries(self.latest.entries)

        def goes_with(path: str, root: str) -> bool:
            age = seen.time - seen.began.get(path, seen.time)
            return path not in seen.in_place and may_belong_together(ages[root] - age)

        roots = with_companions(ages, draft.entries, previous, goes_with)
        draft.entries = without_emptied_folders(turned_back(draft.entries, previous, roots), roots, previous)
        draft.held_back |= roots

    def snapshot_of(self, draft: Draft, seen: Observation) -> Snapshot:
        """Returns it with the time of the latest one, so that the two are equal if nothing has changed."""
        entries = still_set_aside(self.latest.entries, draft.entries) | draft.entries
        sizes = self.copier.pack_sizes
        return replace(
            self.latest,
            entries=entries,
            packs={piece.pack: sizes[piece.pack] for entry in entries.values() for piece in entry.pieces},
            deleted=seen.deleted,
            left_out=dict(list(draft.left_out.items())[:MOST_NAMED]),
            lost=dict(list(draft.lost.items())[:MOST_NAMED]),
        )

    def accept(self, snapshot: Snapshot, held_back: Collection[str]) -> None:
        """Makes this the latest snapshot, and forgets the copies that neither it nor a later one needs."""
        self.latest = replace(snapshot, time=time.time())
        copier = self.copier
        copier.copied = {
            path: copy for path, copy in copier.copied.items() if path in snapshot.entries or is_below(path, held_back)
        }
        self._forget_unwanted_packs()

    def wanted_packs(self) -> set[str]:
        return self.copier.packs() | self.latest.packs.keys()

    def commit(self, generation: int, snapshot: Snapshot) -> None:
        """Raises RequestError. After MissingPacksError the next draft has the missing files again."""
        try:
            self.uploader.commit(generation, snapshot, () if snapshot.is_last else self.copier.packs())
        except MissingPacksError as error:
            self.forget_packs(error.args[0])
            raise
        except RequestError as error:
            if obstacle(error) in LACKS_ROOM and (packs := self._give_up_scratch(obstacle(error))):
                if snapshot.is_last:
                    self._scratch_paused_until = math.inf
                raise MissingPacksError(packs) from None
            self._make_room_after(error)
            raise

    def within_limit(self, entries: Mapping[str, Entry | Version]) -> tuple[dict[str, Entry | Version], dict[str, str]]:
        """Returns what `--save-limit` allows, and by path why the rest is left out. Scratch data comes last."""
        outputs = self.project.outputs
        limit = self.project.limit
        if counted_size(entries, outputs) <= limit:
            return dict(entries), {}
        previous = whole_entries(self.latest.entries)
        scratch = self.scratch.paths_among({**previous, **entries})
        kept: dict[str, Entry | Version] = {}
        reasons: dict[str, str] = {}
        for is_scratch in (False, True):
            part = {path: entry for path, entry in entries.items() if (path in scratch) == is_scratch}
            saved = {path: entry for path, entry in previous.items() if (path in scratch) == is_scratch}
            used = counted_size(kept, outputs)
            if used and used + counted_size(saved, outputs) > limit:
                saved = {}  # The other results need what it has had.
            fitting, too_large = within_limit(part, saved, outputs, limit, used)
            kept |= fitting
            reasons |= too_large
        return kept, reasons

    def forget_packs(self, packs: Collection[str]) -> None:
        """Forgets the copies in these packs. If the latest snapshot needs one, the stored snapshot takes its place."""
        if not self.latest.packs.keys().isdisjoint(packs):
            parts = [copy for commit in self.uploader.history.commits(only_current=True) for copy in commit.saved]
            stored = next((copy.snapshot for copy in parts if copy.rank == self.spool.origin.rank), Snapshot())
            entries = {path: entry for path, entry in stored.entries.items() if not uses(entry, packs)}
            sizes = {pack: size for pack, size in stored.packs.items() if pack not in packs}
            self.latest = replace(self.latest, entries=entries, packs=sizes)
            self.copier.pack_sizes |= sizes
        self.copier.forget_packs(packs)
        self._forget_unwanted_packs()
        self.spool.keep_only(self.copier.pack_sizes)

    def _forget_unwanted_packs(self) -> None:
        """The uploader may delete them to make room, so a new copy must not count on them."""
        self.copier.pack_sizes = {pack: self.copier.pack_sizes[pack] for pack in self.wanted_packs()}

    def _choose(self, seen: Observation, roots: set[str], draft: Draft) -> dict[str, Entry | Version]:
        """Returns the present state of each path, or below `roots` the previous one."""
        previous = whole_entries(self.latest.entries)
        roots = roots | draft.lost.keys()
        draft.skipped |= dict.fromkeys(self.scratch.marks_of(draft.skipped, seen.changed), FOLLOWS_UNSAVED)
        draft.deferred |= self.scratch.marks_of(draft.deferred, seen.changed)
        if scratch := draft.deferred | draft.skipped.keys():
            replaced = self.rules(seen).predecessors_of(scratch)
            roots |= scratch | self.scratch.paths_among({path: previous[path] for path in replaced})
        groups = [{path, *(path + ending for ending in JOURNALS)} for path in seen.databases]
        # A database and its journals are of one moment.
        for group in groups:
            if not roots.isdisjoint(group):
                roots |= group
        chosen: dict[str, Entry | Version] = {}
        chosen |= {path: version for path, version in seen.changed.items() if not is_below(path, roots)}
        for path in self.copier.withheld:
            chosen.pop(path, None)
        chosen |= {path: entry for path, entry in previous.items() if is_below(path, roots)}
        chosen, too_large = self.within_limit(chosen)
        for group in groups:
            if not group.isdisjoint(too_large):
                chosen = {path: source for path, source in chosen.items() if path not in group}
                chosen |= {path: previous[path] for path in group & previous.keys()}
        draft.held_back = roots
        draft.left_out = draft.skipped | too_large | seen.scan.left_out | self.copier.withheld
        return chosen

    def _copy_if_there_is_room(self, files: Mapping[str, Version], seen: Observation, draft: Draft) -> None:
        """Copies the files, or notes those that have to wait so that the others fit."""
        additions, room = self._measure(files, seen)
        if sum(version.size for version in additions.values()) > room.size:
            waiting = self._beyond_room(additions, room.size)
            of_scratch = sum(self.copier.pack_sizes[pack] for pack in self._scratch_packs())
            if waiting == self._beyond_room(additions, room.size + of_scratch) or not self._give_up_scratch(room.why):
                draft.waiting |= waiting
                draft.obstacle = room.why
            return
        try:
            self.copier.copy(files, seen, draft)
        except RequestError as error:
            if obstacle(error) in LACKS_ROOM and self._give_up_scratch(obstacle(error)):
                return
            self._make_room_after(error)
            raise

    def _measure(
        self, files: Mapping[str, Version], seen: Observation, *, is_scratch: bool = False
    ) -> tuple[dict[str, Version], Room]:
        """Returns each file with the size that it adds to the store, and the room that there is."""
        previous = self.latest.entries
        additions = dict(files)
        for path, version in files.items():
            if is_log(path) and path in previous:
                additions[path] = version._replace(size=max(version.size - previous[path].size, 0))
        size = sum(version.size for version in additions.values())
        # The other results of this snapshot are not in the store yet, and need their room too.
        reserved = sum(self.spool.packs().values()) if is_scratch and size > UNCHECKED_BYTES else 0
        staying = {pack: self.copier.pack_sizes[pack] for pack in self.copier.packs()}
        try:
            room = self.uploader.room_for(size + reserved, staying, self.wanted_packs(), is_scratch=is_scratch)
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
                    additions[path] = version._replace(size=self.copier.new_bytes(path, seen))
        return additions, room

    def _without_scratch(self, files: Mapping[str, Version]) -> dict[str, Version]:
        return {path: version for path, version in files.items() if not self.scratch.has(path)}

    def _copy_scratch(self, files: Mapping[str, Version], seen: Observation, draft: Draft) -> None:
        """Copies scratch data after all else: in portions while the program runs, and only what fits."""
        if draft.waiting:
            self._skip(files, NO_ROOM if draft.obstacle in LACKS_ROOM else NOT_UPLOADED, draft)
            return
        is_paused = time.monotonic() < self._scratch_paused_until
        # The last snapshot tries once more, unless that has failed too.
        if self._scratch_paused_until == math.inf or (is_paused and not seen.ending):
            self._skip(files, NO_ROOM, draft)
            return
        additions, room = self._measure(files, seen, is_scratch=True)
        if roots := self._beyond_room(additions, room.size):
            self._skip([path for path in files if is_below(path, roots)], NO_ROOM, draft, roots)
            return
        portion = files if seen.ending else first_portion(files)
        known = {*self.latest.entries, *self.project.code}
        draft.deferred |= {self.scratch.root_of(path, known) for path in files.keys() - portion.keys()}
        try:
            self.copier.copy(portion, seen, draft)
        except RequestError as error:
            lacks_room = obstacle(error) in LACKS_ROOM
            if seen.ending and not lacks_room:
                raise
            self._skip(files, NO_ROOM if lacks_room else NOT_UPLOADED, draft)
            if lacks_room:
                self._pause_scratch()

    def _skip(self, files: Collection[str], why: str, draft: Draft, roots: Collection[str] = ()) -> None:
        """Leaves scratch data out, with its new folders, but with none above `roots`."""
        known = {*self.latest.entries, *self.project.code, *(parent for root in roots for parent in parents_of(root))}
        draft.skipped |= {self.scratch.root_of(path, known): why for path in files}
        draft.deferred -= draft.skipped.keys()

    def _skip_unreadable_scratch(self, draft: Draft) -> None:
        for path in list(draft.lost):
            if self.scratch.has(path, is_folder=True):
                draft.skipped[path] = f"it cannot be read ({draft.lost.pop(path)})"

    def _scratch_packs(self) -> set[str]:
        """Returns the packs that only scratch data uses, without those of the run that this one resumes."""
        entries = [*self.latest.entries.items(), *((path, copy.entry) for path, copy in self.copier.copied.items())]
        packs: dict[bool, set[str]] = {False: set(self.uploader.borrowed), True: set()}
        for path, entry in entries:
            packs[self.scratch.has(path)].update(piece.pack for piece in entry.pieces)
        return packs[True] - packs[False]

    def _give_up_scratch(self, why: str) -> set[str]:
        """Takes scratch data out of the snapshots, because other results lack room. Returns its packs.

        What is not committed yet goes first. What is stored goes only while this node still has the files.
        """
        packs = self._scratch_packs()
        if uncommitted := packs & self.spool.packs().keys():
            self.forget_packs(uncommitted)
            self._pause_scratch()
            return uncommitted
        files = [path for path in self.copier.copied if self.scratch.has(path)]
        if not packs or why == OTHERS_FILL_DISK or not all(map(self.copier.can_open, files)):
            return set()

        def is_scratch(path: str, entry: Entry) -> bool:
            return self.scratch.has(path, is_folder=entry.kind == FOLDER)

        self.uploader.take_out(is_scratch)
        self.latest = self.latest.without(is_scratch)
        self.forget_packs(packs)
        self._pause_scratch()
        return packs

    def _pause_scratch(self) -> None:
        """Frees the room of the scratch data that no list names, and uploads none for a while."""
        self._scratch_paused_until = max(self._scratch_paused_until, time.monotonic() + _SCRATCH_PAUSE)
        with suppress(RequestError):
            self.uploader.tidy(self.wanted_packs(), is_short=True)

    def _beyond_room(self, files: Mapping[str, Version], room: int) -> set[str]:
        """Returns what waits. In a folder that was there before, the small files do not wait for the large ones."""
        roots = over_budget(files, "", room).keys()
        known = {root for root in roots if root in self.latest.entries or root in self.project.code}
        inside = {path for path in files if is_below(path, known)}
        large = {path for path in inside if files[path].size >= SMALL}
        return (roots - known) | (large or inside)

    def _make_room_after(self, error: RequestError) -> None:
        if obstacle(error) in LACKS_ROOM:
            with suppress(RequestError):
                self.uploader.make_room(obstacle(error), self.wanted_packs())

    def _not_copied(self, chosen: Mapping[str, Entry | Version]) -> dict[str, Version]:
        present = {path: source for path, source in chosen.items() if isinstance(source, Version)}
        return {
            path: present[path] for path in present if present[path].kind == FILE and path not in self.copier.copied
        }

    def _entry(self, path: str, source: Entry | Version) -> Entry:
        if isinstance(source, Entry):
            return source
        if source.kind == FILE:
            return self.copier.copied[path].entry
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
