"""Stores the packs and lists of one copy of a run, and deletes those that it no longer needs."""

from __future__ import annotations

import posixpath
import time
from collections.abc import Callable, Collection, Mapping
from contextlib import suppress

from mlops_infra.pod.common.notes import NoRoomError
from mlops_infra.pod.common.tracking import Tracking
from mlops_infra.pod.common.web import RequestError
from mlops_infra.pod.contract.notes import OTHERS_FILL_DISK
from mlops_infra.pod.contract.recipe import NO_SAVE_LIMIT
from mlops_infra.pod.saving.allowance import Room, RoomWatch, room_for_run
from mlops_infra.pod.saving.retention import EARLIER_SNAPSHOTS, kept_commits, settle
from mlops_infra.pod.snapshots.generations import (
    LAST_ROUND,
    LENT_MARK,
    attempt_of,
    copies_mark,
    done_mark,
    generation_of,
    generations,
    has_rounds,
    kept_mark,
    last_start,
    list_name,
    succeeded_copies,
)
from mlops_infra.pod.snapshots.history import History, borrowed_name, borrowed_to_bytes
from mlops_infra.pod.snapshots.packs import PackError, in_parallel
from mlops_infra.pod.snapshots.snapshot import Entry, FormatError, Piece, Snapshot, packs_name
from mlops_infra.pod.snapshots.spool import Spool

UNCHECKED_BYTES = 2**20
"""So much is uploaded without asking for room, so that logs and small results are saved beside a large file."""
_GARBAGE_SECONDS = 600
"""How long a pack stays after the last list that names it, for a `mlops pull` or a backup that has read that list."""
_GARBAGE_BYTES = 256 * 2**20
"""Packs go sooner if they take this much more room than the snapshot itself."""
_RUN_IS_DELETED = (403, 404)


class MissingPacksError(Exception):
    """Packs are gone or damaged, as after a restore of the store. The argument is the set of their digests."""


class Uploader:
    """One copy's folder in the store. The methods raise RequestError."""

    def __init__(self, tracking: Tracking, spool: Spool) -> None:
        self.history = History(tracking, spool.origin.artifacts)
        self.borrowed: dict[str, str] = {}
        """The folder of each pack that it shares with an earlier run."""
        self.before_each: Callable[[], None] = lambda: None
        """It is called before each pack, and may raise to end a long upload."""
        self._tracking = tracking
        self._spool = spool
        self._rank = spool.origin.rank
        self._room = RoomWatch(tracking)
        self._own: dict[str, int] | None = None
        """The size of each stored pack. They are listed once, because there may be 100,000."""
        self._lent: set[str] = set()
        self._committed = ""
        """The name of the last list that this process has stored."""
        self._uncertain: set[str] = set()
        """The packs of lists that may have arrived although their requests have failed."""
        self._sent: set[str] = set()
        """The packs that were stored since the last commit."""
        self._garbage: dict[str, float] = {}
        """Since when each stored pack has been in no list."""

    def stored(self) -> set[str]:
        """Returns the packs that need no upload."""
        return self._own_packs().keys() | self._lent

    def send(self, digest: str, content: bytes) -> None:
        own = self._own_packs()
        if digest not in own and digest not in self._lent:
            self._room.check()
            self._tracking.upload(f"{self._folder(self._rank)}/{digest}", content)
            own[digest] = len(content)
            self._sent.add(digest)
        self._garbage.pop(digest, None)

    def room_for(
        self, size: int, staying: Mapping[str, int], wanted: Collection[str], *, is_scratch: bool = False
    ) -> Room:
        """Returns the room for new bytes. If `size` does not fit, the earlier snapshots are deleted first.

        `staying` are the packs that the next snapshot has besides, and `wanted` those that must not be deleted.
        For scratch data, the earlier snapshots go only if all of it fits then.
        """
        if size <= UNCHECKED_BYTES:
            return Room(NO_SAVE_LIMIT, "")
        reported = self._room.begin()
        before = sum(self._own_packs().values())
        others = self._size_of_other_copies()
        room = room_for_run(reported, staying=before + others)
        if size <= room.size:
            return room
        if room.why == OTHERS_FILL_DISK:
            return room._replace(size=max(room.size, UNCHECKED_BYTES))  # The earlier snapshots are not to blame.
        if is_scratch and size > room.size + before - sum(staying.values()):
            return room
        self.tidy(wanted, is_short=True)
        after = sum(self._own_packs().values())
        kept = sum(staying[pack] for pack in staying.keys() & self._own_packs().keys())
        room = room_for_run(reported, staying=kept + others, leaving=after - kept, freed=before - after)
        return room._replace(size=max(room.size, UNCHECKED_BYTES))

    def commit(self, generation: int, snapshot: Snapshot, more_packs: Collection[str] = ()) -> None:
        """Stores the packs in the spool, and then the list. Raises MissingPacksError.

        `more_packs` are those that a later snapshot will name.
        """
        self.history.list_again()
        if snapshot.is_last or (self._committed and self._committed not in self.history.names):
            self._own = None
        wanted = {*snapshot.packs, *more_packs}
        unsent = wanted - self.stored()
        spooled = self._spool.packs()
        if missing := unsent - spooled.keys():
            raise MissingPacksError(missing)
        size = sum(spooled[digest] for digest in unsent)
        room = self.room_for(size, snapshot.packs, wanted)
        if size > room.size:
            raise NoRoomError(room.why)
        in_parallel(self._send_from_spool, sorted(unsent))
        if self._spool.origin.nodes > 1 and has_rounds(generation):
            self._store_once(copies_mark(self._spool.origin.nodes), b"")
        if self.borrowed and borrowed_name(self._rank) not in self.history.names:
            self._mark_lenders()
            self._store_once(borrowed_name(self._rank), borrowed_to_bytes(self.borrowed))
        self._uncertain.update(snapshot.packs)
        self.history.store(self._rank, generation, snapshot)
        self._committed = list_name(self._rank, generation)
        self._uncertain.clear()
        self._sent.clear()
        self._room.end()

    def make_room(self, why: str, wanted: Collection[str]) -> None:
        """Frees what it can after the store has run out of room, including what the failed upload has added."""
        if why == OTHERS_FILL_DISK:
            return
        own = self._own_packs()
        if self._room.has_figures and sum(own.get(digest, 0) for digest in self._sent) > UNCHECKED_BYTES:
            self._room.pause(why)
            wanted = set(wanted) - (self._sent & self._spool.packs().keys())
            self._sent.clear()
        self.tidy(wanted, is_short=True)

    def take_out(self, is_unwanted: Callable[[str, Entry], bool]) -> None:
        """Stores this copy's lists again without some entries, so that `tidy` can delete their packs."""
        self.history.list_again()
        if self.is_superseded():
            return
        for generation in generations(self.history.names).get(self._rank, []):
            snapshot = self.history.part(self._rank, generation).snapshot
            rest = snapshot.without(is_unwanted)
            if rest != snapshot and not self._is_kept(self._rank, generation):
                self.history.store(self._rank, generation, rest)
                self._uncertain -= snapshot.packs.keys() - rest.packs.keys()

    def conclude(self, *, has_succeeded: bool) -> None:
        """Follows the last commit. A run that has succeeded keeps only its last snapshot."""
        origin = self._spool.origin
        if origin.nodes > 1:
            if has_succeeded and self._rank not in succeeded_copies(self.history.names):
                first = generation_of(attempt_of(origin.generation), 0)
                own = generations(self.history.names).get(self._rank, [])
                since = max((number + 1 for number in own if first <= number < first + LAST_ROUND), default=first)
                self._store_once(done_mark(self._rank, since), b"")
            settle(self.history)
            has_succeeded = len(succeeded_copies(self.history.names)) == origin.nodes
        with suppress(RequestError, FormatError):  # The platform's timer collects what is left.
            if has_succeeded:
                self._keep_only_the_last()
            else:
                self.tidy((), is_last=True)

    def is_superseded(self) -> bool:
        """Whether a later pod of this rank had committed a snapshot at the last listing."""
        own = self._spool.origin.generation
        newest = generations(self.history.names).get(self._rank, [0])[-1]
        return attempt_of(newest) > attempt_of(own) if has_rounds(own) else newest > own

    def is_taken_over(self) -> bool:
        """Whether a later pod of this rank has begun, and may not have got what this one has stored.

        That pod stores its mark before it reads the lists. So after a commit, one of the two sees the other.
        """
        self.history.list_again()
        origin = self._spool.origin
        return self.is_superseded() or last_start(self.history.names, origin.rank) > attempt_of(origin.generation)

    def stored_contents(self, after: int) -> set[tuple[Piece, ...]]:
        """Returns the pieces of each file that the newest whole snapshot has for this copy, with all of its packs.

        A list counts only if its generation is above `after`.
        """
        self._own = None
        packs = self.stored()
        found = set()
        for commit in self.history.commits(only_current=True):
            for copy in commit.saved:
                if copy.rank == self._rank and copy.generation > after:
                    found |= {entry.pieces for entry in copy.snapshot.entries.values()}
        return {pieces for pieces in found if all(piece.pack in packs for piece in pieces)}

    def tidy(self, wanted: Collection[str], *, is_short: bool = False, is_last: bool = False) -> None:
        """Deletes this copy's lists of snapshots that are not kept, and packs that neither a list nor `wanted` has."""
        try:
            commits = self.history.commits()
        except FormatError:
            return  # A list that cannot be read may name any pack.
        # A pod whose node was cut off must not take the packs of its successor for garbage.
        if self.is_superseded():
            return
        kept = kept_commits(commits, 0 if is_short else EARLIER_SNAPSHOTS)
        if not (is_short or is_last):
            kept += commits[:2]  # A reader may just have listed the previous one.
        own = generations(self.history.names).get(self._rank, [])
        staying = {*own[-1:], *(copy.generation for one in kept for copy in one.saved if copy.rank == self._rank)}
        named = {*wanted, *self._uncertain}
        for generation in own:
            if generation in staying or self._is_kept(self._rank, generation):
                named.update(self.history.part(self._rank, generation).snapshot.packs)
            else:
                self._tracking.delete(f"{self.history.folder}/{list_name(self._rank, generation)}")
        if self._is_lent:
            return
        unnamed = self._own_packs().keys() - named
        self._garbage = {digest: self._garbage.get(digest, time.monotonic()) for digest in unnamed}
        if is_short or is_last:
            in_parallel(self._delete, unnamed)
        else:
            in_parallel(self._delete, self._due_garbage(wanted))

    @property
    def has_sent_packs(self) -> bool:
        return bool(self._sent)

    @property
    def has_old_garbage(self) -> bool:
        return any(time.monotonic() - since > _GARBAGE_SECONDS for since in self._garbage.values())

    @property
    def _is_lent(self) -> bool:
        """Whether the run was resumed while its node was down. Only the platform's timer knows which packs can go."""
        return LENT_MARK in self.history.names

    def _is_kept(self, rank: int, generation: int) -> bool:
        return kept_mark(rank, generation) in self.history.names

    def _mark_lenders(self) -> None:
        for folder in set(map(posixpath.dirname, self.borrowed.values())):
            try:
                self._tracking.upload(f"{folder}/{LENT_MARK}", b"")
            except RequestError as error:
                if error.status not in _RUN_IS_DELETED:
                    raise

    def _due_garbage(self, wanted: Collection[str]) -> list[str]:
        own = self._own_packs()
        room = sum(own.get(digest, 0) for digest in wanted) + _GARBAGE_BYTES
        due = []
        for digest, since in sorted(self._garbage.items(), key=lambda item: -item[1]):
            room -= own[digest]
            if room < 0 or time.monotonic() - since > _GARBAGE_SECONDS:
                due.append(digest)
        return due

    def _keep_only_the_last(self) -> None:
        """Does so for all copies, since none of them uploads any more."""
        current = self.history.commits(only_current=True)
        if not current or self.is_superseded():
            return
        for copy in current[0].saved:
            named = set(copy.snapshot.packs)
            for generation in generations(self.history.names)[copy.rank]:
                if self._is_kept(copy.rank, generation):
                    named.update(self.history.part(copy.rank, generation).snapshot.packs)
                elif generation < copy.generation:
                    self._tracking.delete(f"{self.history.folder}/{list_name(copy.rank, generation)}")
            if self._is_lent:
                continue
            stored = self._own_packs() if copy.rank == self._rank else self._tracking.entries(copy.packs_folder)
            unnamed = stored.keys() - named
            in_parallel(self._tracking.delete, [f"{copy.packs_folder}/{digest}" for digest in unnamed])

    def _size_of_other_copies(self) -> int:
        if self._spool.origin.nodes == 1:
            return 0
        parts = [copy for commit in self.history.commits(only_current=True) for copy in commit.saved]
        return sum(sum(copy.snapshot.packs.values()) for copy in parts if copy.rank != self._rank)

    def _folder(self, rank: int) -> str:
        return f"{self.history.folder}/{packs_name(rank)}"

    def _own_packs(self) -> dict[str, int]:
        if self._own is None:
            lenders = {folder: self._packs_of_lender(folder) for folder in set(self.borrowed.values())}
            self._lent = {digest for digest, folder in self.borrowed.items() if digest in lenders[folder]}
            listed = self._tracking.entries(self._folder(self._rank))
            self._own = {digest: int(entry.get("file_size", 0)) for digest, entry in listed.items()}
        return self._own

    def _packs_of_lender(self, folder: str) -> Collection[str]:
        try:
            return self._tracking.entries(folder)
        except RequestError as error:
            if error.status not in _RUN_IS_DELETED:
                raise
            return ()  # This run uploads its own packs instead.

    def _send_from_spool(self, digest: str) -> None:
        self.before_each()
        try:
            content = self._spool.read_pack(digest)
        except PackError:
            raise MissingPacksError({digest}) from None
        self.send(digest, content)

    def _store_once(self, name: str, content: bytes) -> None:
        if name not in self.history.names:
            self._tracking.upload(f"{self.history.folder}/{name}", content)

    def _delete(self, digest: str) -> None:
        # First, because the pack may go although the request fails.
        del self._own_packs()[digest]
        del self._garbage[digest]
        self._tracking.delete(f"{self._folder(self._rank)}/{digest}")
