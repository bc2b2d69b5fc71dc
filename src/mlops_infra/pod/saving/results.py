"""Takes snapshots of what the program has created or changed, and puts them into the pod's spool."""

from __future__ import annotations

import os
import posixpath
import shutil
import time
from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Mapping
from contextlib import ExitStack, suppress
from dataclasses import dataclass, field, replace
from typing import BinaryIO

from mlops_infra.pod.common.text import size_text
from mlops_infra.pod.common.tracking import Tracking
from mlops_infra.pod.common.web import RequestError
from mlops_infra.pod.saving.budget import counted_size, over_budget
from mlops_infra.pod.saving.scan import Version
from mlops_infra.pod.saving.unfinished import Unfinished, is_below
from mlops_infra.pod.saving.watch import Observation, Watch
from mlops_infra.pod.snapshots.files import is_log, lease, open_for_reading, stays_open
from mlops_infra.pod.snapshots.history import Saved
from mlops_infra.pod.snapshots.packs import SMALL, Packer
from mlops_infra.pod.snapshots.snapshot import FILE, Entry, Snapshot, parents_of
from mlops_infra.pod.snapshots.spool import MissingPacksError, Spool

PARTIAL = ".partial"
_LEASED_AT_ONCE = 200
"""So many of the newest files are locked before any is copied, so that they are of one moment."""
_BULK_FILES, _BULK_BYTES = 500, 128 * 2**20
"""So many new small files in one folder are stored in portions of this size, and others go between them."""
_MOST_SMALL_PACKS, _MOST_NAMED = 64, 100
_RESERVE, _MARGIN, _EVICTION, _EMPTY = 0.2, 2 * 2**30, 0.15, 0.02
"""Free parts of the node's disk. Below its reserve and margin the object store takes no uploads."""
_NO_ROOM = "neither the store nor the node had room for it"
_CLOCK_TICK = 0.02


class _NoRoomError(Exception):
    """A pack can be neither stored nor kept on the node."""


@dataclass
class _Round:
    """What one attempt at a snapshot has found out about its files."""

    seen: Observation
    unfinished: set[str]
    lost: dict[str, str]
    postponed: set[str] = field(default_factory=set)
    is_refused: bool = False


def over_budget_text(size: int, limit: int) -> str:
    return f"its {size_text(size)} exceed what is left of the {size_text(limit)} for files outside outputs/"


class Results:
    """The snapshots of one pod. `empty` has the fields that they all share, and `limit` is the budget."""

    def __init__(self, watch: Watch, spool: Spool, tracking: Tracking, empty: Snapshot, limit: int) -> None:
        self.latest, self.limit = empty, limit
        self.is_waiting = False
        """Whether the latest snapshot is not committed yet."""
        self.held_back: set[str] = set()
        """The paths that have their previous state in the latest snapshot."""
        self.has_more = False
        """Whether whole files were postponed to the next snapshot."""
        self._watch, self._spool, self._tracking = watch, spool, tracking
        self._copied: dict[str, tuple[Version, Entry]] = {}
        """The present files that are in packs, with the version that was copied."""
        self._pack_sizes: dict[str, int] = {}

    def begin_with(self, restored: Saved | None) -> None:
        """Takes a first snapshot of the restored files, which supersedes all that an earlier pod may still commit.

        `restored` is that pod's snapshot, whose packs need no second upload.
        """
        seen, origin = self._watch.observe(), self._spool.origin
        if restored:
            self._spool.set_origin(replace(origin, generation=max(origin.generation, restored.generation + 1)))
            self._pack_sizes = dict(restored.snapshot.packs)
            for path, entry in restored.snapshot.entries.items():
                if entry.kind == FILE and not entry.is_partial and path in seen.changed:
                    self._copied[path] = seen.changed[path], entry
        self.take(seen, is_first=True)

    def take(self, seen: Observation, *, is_first: bool = False) -> None:
        """Makes the next snapshot. It needs the store only if the node's disk is nearly full.

        The first one is taken before the program starts, so all of its files are whole.
        """
        self._copied = {path: known for path, known in self._copied.items() if seen.changed.get(path) == known[0]}
        self._forget_wasteful_packs()
        turn = _Round(seen, set(seen.unfinished), dict(seen.scan.unreadable))
        rules = Unfinished(seen, seen.changed if is_first else self.latest.entries, self._watch.code)
        # Copying may show that a file is being written, which changes the choice.
        while True:
            roots = rules.roots(turn.unfinished, turn.postponed) | turn.lost.keys()
            chosen, left_out = self._choose(seen, roots)
            if not (missing := self._not_copied(chosen)):
                break
            if not seen.ending and not is_first and not turn.postponed:
                turn.postponed = _bulk_beyond_a_portion(missing, self.latest.entries, rules)
            self._copy({path: missing[path] for path in missing.keys() - turn.postponed}, turn)
        entries = {path: self._entry(path, source) for path, source in chosen.items()}
        if seen.ending:
            entries |= self._partial_entries(turn, roots - turn.lost.keys(), entries, left_out)
        self._copied = {path: known for path, known in self._copied.items() if path in chosen or is_below(path, roots)}
        self.held_back, self.has_more = roots, bool(turn.postponed)
        self._set_latest(entries, left_out, turn, is_needed=is_first)

    def upload(self, before_each: Callable[[], None] = lambda: None) -> None:
        """Commits the latest snapshot. After MissingPacksError the next one has the missing files again."""
        try:
            self._spool.upload(self._tracking, self.latest, self._copied_packs(), before_each)
        except MissingPacksError as error:
            self._forget_packs(error.args[0])
            whole = {path: entry for path, entry in self.latest.entries.items() if not _uses(entry, error.args[0])}
            self.latest = replace(self.latest, entries=whole)
            raise
        self.is_waiting = False

    def _choose(self, seen: Observation, roots: set[str]) -> tuple[dict[str, Entry | Version], dict[str, str]]:
        """Returns the present or the previous state of each path, and what is left out."""
        chosen: dict[str, Entry | Version] = {}
        chosen |= {path: version for path, version in seen.changed.items() if not is_below(path, roots)}
        chosen |= {path: entry for path, entry in self.latest.entries.items() if is_below(path, roots)}
        too_large = over_budget(chosen, self._watch.outputs, self.limit)
        left_out = {path: over_budget_text(size, self.limit) for path, size in too_large.items()} | seen.scan.left_out
        return {path: source for path, source in chosen.items() if not is_below(path, too_large)}, left_out

    def _not_copied(self, chosen: Mapping[str, Entry | Version]) -> dict[str, Version]:
        present = {path: source for path, source in chosen.items() if isinstance(source, Version)}
        return {path: version for path, version in present.items() if version.kind == FILE and path not in self._copied}

    def _entry(self, path: str, source: Entry | Version) -> Entry:
        if isinstance(source, Entry):
            return source
        if source.kind == FILE:
            return self._copied[path][1]
        return Entry(source.kind, source.mode, source.mtime_ns, target=source.target)

    def _partial_entries(
        self, turn: _Round, roots: set[str], whole: Mapping[str, Entry], left_out: dict[str, str]
    ) -> dict[str, Entry]:
        """Returns what the program was writing at its end, under names that nothing takes for a checkpoint."""
        outputs = self._watch.outputs
        present = {path: version for path, version in turn.seen.changed.items() if is_below(path, roots)}
        too_large = over_budget(present, outputs, self.limit - counted_size(whole, outputs))
        left_out |= dict.fromkeys(too_large, "it was unfinished, and too large")
        present = {path: version for path, version in present.items() if not is_below(path, too_large)}
        self._copy(self._not_copied(present), turn)
        found = {}
        for path in present.keys() - self._not_copied(present).keys():
            root = next(root for root in (*reversed(list(parents_of(path))), path) if root in roots)
            name = root + PARTIAL
            while name in whole:
                name += PARTIAL
            found[name + path[len(root) :]] = self._entry(path, present[path])._replace(is_partial=True)
        return found

    def _set_latest(
        self, entries: dict[str, Entry], left_out: dict[str, str], turn: _Round, *, is_needed: bool
    ) -> None:
        taken = replace(
            self.latest,
            entries=entries,
            packs=self._packs_of(entries),
            deleted=turn.seen.deleted,
            left_out=dict(list(left_out.items())[:_MOST_NAMED]),
            lost=dict(list(turn.lost.items())[:_MOST_NAMED]),
            # A run that has never had a file needs no list.
            is_last=turn.seen.ending is not None and bool(self.latest.time),
        )
        if is_needed or taken != self.latest or self.has_more or self.is_waiting:
            self.latest = replace(taken, time=time.time(), is_last=turn.seen.ending is not None)
            self.is_waiting = True
            self._spool.set_list(self.latest, self._copied_packs())
        self._pack_sizes = {pack: self._pack_sizes[pack] for pack in self._copied_packs() | self.latest.packs.keys()}

    def _packs_of(self, entries: Mapping[str, Entry]) -> dict[str, int]:
        return {piece.pack: self._pack_sizes[piece.pack] for entry in entries.values() for piece in entry.pieces}

    def _copied_packs(self) -> set[str]:
        return {piece.pack for _, entry in self._copied.values() for piece in entry.pieces}

    def _forget_packs(self, packs: Collection[str]) -> None:
        self._copied = {path: known for path, known in self._copied.items() if not _uses(known[1], packs)}
        self._pack_sizes = {pack: size for pack, size in self._pack_sizes.items() if pack not in packs}

    def _forget_wasteful_packs(self) -> None:
        """Has small files copied again if their packs are mostly dead, or so many that a restart would be slow."""
        used = Counter[str]()
        for _, entry in self._copied.values():
            if 0 < entry.size < SMALL:
                used[entry.pieces[0].pack] += entry.size
        wasteful = {pack for pack, size in used.items() if size * 2 < self._pack_sizes[pack]}
        if len(small := {pack for pack, size in used.items() if size < SMALL}) > _MOST_SMALL_PACKS:
            wasteful |= small
        self._copied = {path: known for path, known in self._copied.items() if not _uses(known[1], wasteful)}

    def _copy(self, files: Mapping[str, Version], turn: _Round) -> None:
        """Puts files into packs. Those for which that fails are noted in `turn`."""
        packer = Packer(lambda digest, content: self._keep(digest, content, turn))
        newest_first = sorted(files, key=lambda path: -files[path].ctime_ns)
        copied: dict[str, Version] = {}
        with ExitStack() as leases, suppress(_NoRoomError):
            leased = {path: self._lease(path, turn, leases) for path in newest_first[:_LEASED_AT_ONCE]}
            for path in newest_first:
                with ExitStack() as own_lease:
                    file = leased[path] if path in leased else self._lease(path, turn, own_lease, files[path])
                    if file and (version := _add(packer, path, own_lease.enter_context(file), turn)):
                        copied[path] = version
            packer.flush()
        self._pack_sizes |= packer.sizes
        for path, seen_as in files.items():
            if path in copied and path in packer.pieces:
                self._copied[path] = seen_as, Entry(FILE, copied[path].mode, copied[path].mtime_ns, packer.pieces[path])
            elif path not in turn.unfinished and path not in turn.lost:
                turn.unfinished.add(path)
                turn.lost[path] = _NO_ROOM

    def _lease(self, path: str, turn: _Round, stack: ExitStack, expected: Version | None = None) -> BinaryIO | None:
        """Opens a file and keeps writers out. Returns None if it has one, is not as expected, or cannot be read."""
        try:
            file = stack.enter_context(open_for_reading(self._watch.top / path))
            if turn.seen.ending or stays_open(path):
                return file
            if lease(file) and expected in (None, Version.of(os.fstat(file.fileno()))):
                return file
            turn.unfinished.add(path)
        except (FileNotFoundError, NotADirectoryError, IsADirectoryError, BlockingIOError):
            turn.unfinished.add(path)
        except OSError as error:
            turn.lost[path] = error.strerror or str(error)
        return None

    def _keep(self, digest: str, content: bytes, turn: _Round) -> None:
        """Puts a pack into the spool, or into the store if the node's disk has to keep its room."""
        if digest in self._pack_sizes:
            return
        disk = shutil.disk_usage(self._spool.folder)
        free = disk.free - len(content)
        if free >= disk.total * _RESERVE + _MARGIN and self._try_spool(digest, content):
            return
        if not turn.is_refused:
            try:
                self._spool.send_pack(self._tracking, digest, content)
                return
            except RequestError:
                turn.is_refused = True
        # After the program's end its files go with the pod, so their copy takes room only for a moment.
        freed = sum(version.size for version in turn.seen.changed.values()) if turn.seen.ending else 0
        has_room = free + freed >= disk.total * _EVICTION + _MARGIN / 2 and free >= disk.total * _EMPTY
        if not (has_room and self._try_spool(digest, content)):
            raise _NoRoomError

    def _try_spool(self, digest: str, content: bytes) -> bool:
        try:
            self._spool.add_pack(digest, content)
        except OSError:
            return False
        return True


def _add(packer: Packer, path: str, file: BinaryIO, turn: _Round) -> Version | None:
    """Adds a file to the packs. Returns the version that was read, or None if that was no whole one."""
    version = Version.of(os.fstat(file.fileno()))
    if abs(time.time() - version.ctime_ns / 1e9) < _CLOCK_TICK and not is_log(path):
        time.sleep(_CLOCK_TICK)  # Otherwise a later change of the same size could get the same time.
    try:
        packer.add(path, file, version.size)
    except EOFError:
        turn.unfinished.add(path)
        return None
    except OSError as error:
        turn.lost[path] = error.strerror or str(error)
        return None
    except _NoRoomError:
        if version.size < SMALL:
            raise
        return None  # Smaller files may still fit.
    # A database has no lease, and a lease holds a writer up for only 45 s. A new name does no harm.
    after = Version.of(os.fstat(file.fileno()))
    if not is_log(path) and (after.size, after.mtime_ns) != (version.size, version.mtime_ns):
        turn.unfinished.add(path)
        return None
    return version


def _uses(entry: Entry, packs: Collection[str]) -> bool:
    return any(piece.pack in packs for piece in entry.pieces)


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
