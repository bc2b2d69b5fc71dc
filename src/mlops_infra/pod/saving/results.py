"""The snapshots of what a program has created or changed: the latest one, its packs, and its commit."""

from __future__ import annotations

import math
import time
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace

from mlops_infra.pod.common.notes import obstacle
from mlops_infra.pod.common.web import RequestError
from mlops_infra.pod.contract.notes import LACKS_ROOM, OTHERS_FILL_DISK
from mlops_infra.pod.saving.budget import counted_size, within_limit
from mlops_infra.pod.saving.copying import Copier, Copy, uses
from mlops_infra.pod.saving.draft import Draft
from mlops_infra.pod.saving.scan import Version
from mlops_infra.pod.saving.scratch import Scratch
from mlops_infra.pod.saving.set_aside import (
    still_set_aside,
    whole_entries,
)
from mlops_infra.pod.saving.tmp_paths import TmpPaths
from mlops_infra.pod.saving.unfinished import Unfinished
from mlops_infra.pod.saving.uploader import MissingPacksError, Uploader
from mlops_infra.pod.saving.watch import Observation
from mlops_infra.pod.saving.withheld import Fingerprint
from mlops_infra.pod.snapshots.home import is_in_home
from mlops_infra.pod.snapshots.snapshot import FILE, FOLDER, Entry, Snapshot, is_below
from mlops_infra.pod.snapshots.spool import Spool

MOST_NAMED = 100
_SCRATCH_PAUSE = 1800
"""The seconds for which no scratch data is uploaded, after it has taken room that was needed."""


@dataclass(frozen=True)
class Project:
    """What all snapshots of a pod share. `code` is the folder before the program, and `limit` is `--save-limit`.

    `secrets` withhold the files that have them. `unsent` and `tmp` name the scratch data.
    """

    code: Mapping[str, Version]
    outputs: str
    ignored: Mapping[str, str]
    limit: int
    secrets: Sequence[Fingerprint] = ()
    unsent: Mapping[str, str] = field(default_factory=dict)
    tmp: TmpPaths = field(default_factory=TmpPaths)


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
        copier.is_suspect = lambda path: is_in_home(path) or self.scratch.has(path)
        self.scratch_paused_until = 0.0

    def adopt(self, restored: Snapshot, seen: Observation) -> None:
        """Continues a snapshot whose packs are stored, and whose files are in the folder."""
        self.latest = replace(self.latest, entries=restored.entries, packs=restored.packs, leftovers=restored.leftovers)
        self.copier.pack_sizes = dict(restored.packs)
        for path, entry in whole_entries(restored.entries).items():
            if entry.kind == FILE and path in seen.changed and path not in seen.databases:
                self.copier.copied[path] = Copy(seen.changed[path], entry)

    def rules(self, seen: Observation) -> Unfinished:
        return Unfinished(seen, whole_entries(self.latest.entries), self.project.code)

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
            if obstacle(error) in LACKS_ROOM and (packs := self.give_up_scratch(obstacle(error))):
                if snapshot.is_last:
                    self.scratch_paused_until = math.inf
                raise MissingPacksError(packs) from None
            self.make_room_after(error)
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

    def scratch_packs(self) -> set[str]:
        """Returns the packs that only scratch data uses, without those of the run that this one resumes."""
        entries = [*self.latest.entries.items(), *((path, copy.entry) for path, copy in self.copier.copied.items())]
        packs: dict[bool, set[str]] = {False: set(self.uploader.borrowed), True: set()}
        for path, entry in entries:
            packs[self.scratch.has(path)].update(piece.pack for piece in entry.pieces)
        return packs[True] - packs[False]

    def give_up_scratch(self, why: str) -> set[str]:
        """Takes scratch data out of the snapshots, because other results lack room. Returns its packs.

        What is not committed yet goes first. What is stored goes only while this node still has the files.
        """
        packs = self.scratch_packs()
        if uncommitted := packs & self.spool.packs().keys():
            self.forget_packs(uncommitted)
            self.pause_scratch()
            return uncommitted
        files = [path for path in self.copier.copied if self.scratch.has(path)]
        if not packs or why == OTHERS_FILL_DISK or not all(map(self.copier.can_open, files)):
            return set()

        def is_scratch(path: str, entry: Entry) -> bool:
            return self.scratch.has(path, is_folder=entry.kind == FOLDER)

        self.uploader.take_out(is_scratch)
        self.latest = self.latest.without(is_scratch)
        self.forget_packs(packs)
        self.pause_scratch()
        return packs

    def pause_scratch(self) -> None:
        """Frees the room of the scratch data that no list names, and uploads none for a while."""
        self.scratch_paused_until = max(self.scratch_paused_until, time.monotonic() + _SCRATCH_PAUSE)
        with suppress(RequestError):
            self.uploader.tidy(self.wanted_packs(), is_short=True)

    def make_room_after(self, error: RequestError) -> None:
        if obstacle(error) in LACKS_ROOM:
            with suppress(RequestError):
                self.uploader.make_room(obstacle(error), self.wanted_packs())
