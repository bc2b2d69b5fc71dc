"""Puts a program's files into packs, and remembers which versions it has copied."""

from __future__ import annotations

import os
import time
from collections import Counter, deque
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import BinaryIO, NamedTuple

from mlops_infra.pod.node_cache.pruning import Disk
from mlops_infra.pod.saving.databases import back_up
from mlops_infra.pod.saving.scan import Version
from mlops_infra.pod.saving.set_aside import COMPLETE
from mlops_infra.pod.saving.uploader import Uploader
from mlops_infra.pod.saving.watch import Observation
from mlops_infra.pod.saving.withheld import Fingerprint, name_of_secret_at_start, why_result_is_withheld, why_withheld
from mlops_infra.pod.snapshots.files import is_log, lease, open_for_reading
from mlops_infra.pod.snapshots.home import is_outside_project, place_of
from mlops_infra.pod.snapshots.packs import CONNECTIONS, SMALL, Packer, digest_of
from mlops_infra.pod.snapshots.snapshot import FILE, PACK_SIZE, Entry, Piece, parents_of
from mlops_infra.pod.snapshots.spool import Spool

_LEASED_AT_ONCE = 200
"""So many of the newest files are locked before any is copied, so that they are of one moment."""
_MOST_SMALL_PACKS = 64
_MOST_SHORT_PIECES = 64
"""A log that has grown so often gets its end packed again."""
_SAMPLE = 2**16
_CLOCK_TICK = 0.02
_COPIES_ON_DISK = 4
"""A file is spooled only if the disk could take it so often: the store and the next checkpoint need room too."""
GONE = "it is no longer whole on its node"


class Copy(NamedTuple):
    """A file that is in packs, and the version that it had.

    A copy that `is_provisional` is made again after the program's end. `sample` is a digest of a log's two ends.
    """

    version: Version
    entry: Entry
    is_provisional: bool = False
    sample: str = ""


@dataclass
class Failures:
    """The files that could not be copied: those that are being written, and by path why the others cannot be read."""

    unfinished: set[str] = field(default_factory=set)
    lost: dict[str, str] = field(default_factory=dict)
    locked: set[str] = field(default_factory=set)
    """The databases of which no backup could be made."""


def uses(entry: Entry, packs: Collection[str]) -> bool:
    return any(piece.pack in packs for piece in entry.pieces)


class Copier:
    """Copies the files of the project's folder `top`."""

    def __init__(self, top: Path, spool: Spool, uploader: Uploader, secrets: Sequence[Fingerprint] = ()) -> None:
        self.copied: dict[str, Copy] = {}
        self.withheld: dict[str, str] = {}
        """By path, why a file that may hold a secret is not copied."""
        self.exposed: dict[str, str] = {}
        """The name of a secret in each file that is saved all the same, such as a large checkpoint."""
        self.pack_sizes: dict[str, int] = {}
        self.open: Callable[[str], BinaryIO] = lambda path: open_for_reading(place_of(path, top))
        self.is_suspect: Callable[[str], bool] = is_outside_project
        """Whether a file is also left out for its name, for a private key, or for a value that may be a secret."""
        self.seconds_in_place = 0.0
        """How long this snapshot has read files that are changed in place, which each snapshot does again."""
        self._top = top
        self._secrets = secrets
        self._searched: dict[str, Version] = {}
        """The version in which each withheld file had its secret."""
        self._spool = spool
        self._uploader = uploader
        self._in_place: frozenset[str] = frozenset()
        self._grown: dict[str, Copy] = {}
        """The outdated copies of logs."""
        self._newer: set[str] = set()
        self._newer_before: set[str] = set()
        """The files that had changed again when they were to be copied, in this snapshot and in the previous one."""
        self._measured: dict[Version, dict[str, int]] = {}
        """The packs that files would have which wait for room."""

    def packs(self) -> set[str]:
        return {piece.pack for copy in self.copied.values() for piece in copy.entry.pieces}

    def can_open(self, path: str) -> bool:
        try:
            self.open(path).close()
        except OSError:
            return False
        return True

    def forget_outdated(self, seen: Observation) -> None:
        """Begins a snapshot."""
        self.seconds_in_place = 0
        self._newer_before = self._newer
        self._newer = set()
        # Writing to a mapped file need not change its times.
        volatile = self._in_place | seen.in_place
        self._in_place = seen.in_place
        self._measured = {version: self._measured[version] for version in self._measured.keys() & seen.changed.values()}
        self._searched = {path: old for path, old in self._searched.items() if seen.changed.get(path) == old}
        self.withheld = {path: self.withheld[path] for path in self._searched}
        current = {}
        self._grown = {}
        for path, copy in self.copied.items():
            is_outdated = copy.is_provisional if seen.ending else path in volatile
            if seen.changed.get(path) == copy.version and not is_outdated:
                current[path] = copy
            elif copy.sample and not seen.ending:
                self._grown[path] = copy
        self.copied = current
        if not seen.ending:
            self._forget_wasteful_packs()

    def forget_packs(self, packs: Collection[str]) -> None:
        self.copied = {path: copy for path, copy in self.copied.items() if not uses(copy.entry, packs)}
        self.pack_sizes = {pack: size for pack, size in self.pack_sizes.items() if pack not in packs}

    def copy(self, files: Mapping[str, Version], seen: Observation, failures: Failures) -> None:
        """Puts files into packs. Raises RequestError if these have to go straight to a store that refuses them."""
        # A mapped file comes last, so that it has all that a progress file says.
        order = sorted(files, key=lambda path: (path in seen.in_place, -files[path].ctime_ns))
        made = {}
        with self._destination(sum(version.size for version in files.values()), seen) as keep, ExitStack() as leases:
            packer = Packer(keep)
            leased = {
                path: self._lease(path, seen, failures, leases, is_early=True) for path in order[:_LEASED_AT_ONCE]
            }
            for path in order:
                began = time.monotonic()
                with ExitStack() as own_lease:
                    file = leased[path] if path in leased else self._lease(path, seen, failures, own_lease)
                    if file and (copy := self._add(packer, path, own_lease.enter_context(file), seen, failures)):
                        made[path] = copy
                if path in seen.in_place:
                    self.seconds_in_place += time.monotonic() - began
            packer.flush()
        self.pack_sizes |= packer.sizes
        for path, copy in made.items():
            pieces = copy.entry.pieces + packer.pieces[path]
            self.copied[path] = copy._replace(entry=copy.entry._replace(pieces=pieces))

    def new_bytes(self, path: str, seen: Observation) -> int:
        """Reads a large file, and returns how much of it is in no pack yet."""
        version = seen.changed[path]
        if version not in self._measured:
            began = time.monotonic()
            packer = Packer(lambda *_: self._uploader.before_each())
            try:
                with self.open(path) as file:
                    packer.add(path, file, version.size)
            except (OSError, EOFError):
                return version.size
            self._measured[version] = packer.sizes
            if seen.stays_open(path):
                self.seconds_in_place += time.monotonic() - began
        return sum(size for pack, size in self._measured[version].items() if pack not in self.pack_sizes)

    def _forget_wasteful_packs(self) -> None:
        """Has small files copied again if their packs are mostly dead, or so many that a restart would be slow."""
        used = Counter[str]()
        for copy in self.copied.values():
            if 0 < copy.entry.size < SMALL:
                used[copy.entry.pieces[0].pack] += copy.entry.size
        wasteful = {pack for pack, size in used.items() if size * 2 < self.pack_sizes[pack]}
        if len(small := {pack for pack, size in used.items() if size < SMALL}) > _MOST_SMALL_PACKS:
            wasteful |= small
        self.copied = {
            path: copy
            for path, copy in self.copied.items()
            if copy.entry.size >= SMALL or not uses(copy.entry, wasteful)
        }

    @contextmanager
    def _destination(self, size: int, seen: Observation) -> Iterator[Callable[[str, bytes], None]]:
        """Yields what takes the packs. The spool frees the program sooner than the store, but needs room."""
        disk = Disk.of(self._spool.folder)
        # The folder outlasts its pod, so its last files need no copy in the spool.
        spools = not seen.ending and size * _COPIES_ON_DISK < disk.room and not disk.needs_pruning
        uploads: deque[Future[None]] = deque()

        def keep(digest: str, content: bytes) -> None:
            self._uploader.before_each()
            if digest in self.pack_sizes or (spools and self._try_spool(digest, content)):
                return
            if not uploads:
                self._uploader.stored()  # It lists the packs, which the threads would each do.
            uploads.append(pool.submit(self._uploader.send, digest, content))
            if len(uploads) > CONNECTIONS:
                uploads.popleft().result()

        with ThreadPoolExecutor(CONNECTIONS) as pool:
            yield keep
            for upload in uploads:
                upload.result()

    def _try_spool(self, digest: str, content: bytes) -> bool:
        try:
            self._spool.add_pack(digest, content)
        except OSError:
            return False
        return True

    def _lease(
        self, path: str, seen: Observation, failures: Failures, stack: ExitStack, *, is_early: bool = False
    ) -> BinaryIO | None:
        """Opens a file and keeps writers out. Returns None if it has one, has changed, or cannot be read."""
        try:
            if path in seen.databases and not seen.ending:
                return self._open_backup(path, stack)
            file = stack.enter_context(self.open(path))
            if seen.ending or seen.stays_open(path):
                return file
            if lease(file):
                if seen.changed[path] == Version.of(os.fstat(file.fileno())):
                    return file
                # A newer version does not go with the other files. But one that always changes must be saved too.
                self._newer.add(path)
                is_declared = any(f"{folder}/{COMPLETE}" in seen.changed for folder in parents_of(path))
                if is_early and not is_declared and (path in seen.restless or path in self._newer_before):
                    return file
        except (FileNotFoundError, NotADirectoryError, IsADirectoryError, BlockingIOError):
            pass
        except OSError as error:
            failures.lost[path] = error.strerror or str(error)
            return None
        _note_change(path, seen, failures)
        return None

    def _open_backup(self, path: str, stack: ExitStack) -> BinaryIO:
        """Raises BlockingIOError if no backup of the database can be made now."""
        database = place_of(path, self._top)
        status = database.stat()
        if status.st_size > max(Disk.of(self._spool.folder).room / _COPIES_ON_DISK, PACK_SIZE):
            raise BlockingIOError
        backup = Path(stack.enter_context(TemporaryDirectory(dir=self._spool.place)), "backup")
        if not back_up(database, backup, self._uploader.before_each):
            raise BlockingIOError
        backup.chmod(status.st_mode & 0o777)
        return stack.enter_context(backup.open("rb"))

    def _add(self, packer: Packer, path: str, file: BinaryIO, seen: Observation, failures: Failures) -> Copy | None:
        """Adds a file to the packs. Returns its copy without the new pieces, or None if it was not copied."""
        version = seen.changed[path] if seen.ending else Version.of(os.fstat(file.fileno()))
        may_change = bool(seen.ending) or seen.stays_open(path)
        if not may_change and abs(time.time() - version.ctime_ns / 1e9) < _CLOCK_TICK:
            time.sleep(_CLOCK_TICK)  # Otherwise a later change of the same size could get the same time.
        is_volatile = not seen.ending and (path in seen.in_place or path in seen.databases)
        try:
            sample = ""
            if is_log(path) and version.size >= SMALL:
                sample = _sample(file, version.size)
            start = self._unchanged_start(path, file, version)
            offset = file.seek(sum(piece.size for piece in start))
            search = why_withheld if self.is_suspect(path) else why_result_is_withheld
            if why := search(path, file, range(offset, version.size), self._secrets):
                self.withheld[path] = why
                self._searched[path] = seen.changed[path]
                return None
            if name := name_of_secret_at_start(file, self._secrets):
                self.exposed[path] = name
            packer.add(path, file, version.size - offset)
        except EOFError:
            _note_change(path, seen, failures)
            return None
        except OSError as error:
            failures.lost[path] = error.strerror or str(error)
            return None
        # A lease holds a writer up for only 45 s. A new name does no harm.
        after = Version.of(os.fstat(file.fileno()))
        if not may_change and (after.size, after.mtime_ns) != (version.size, version.mtime_ns):
            failures.unfinished.add(path)
            return None
        entry = Entry(FILE, version.mode, version.mtime_ns, start)
        return Copy(seen.changed[path], entry, is_volatile or bool(start), sample)

    def _unchanged_start(self, path: str, file: BinaryIO, version: Version) -> tuple[Piece, ...]:
        """Returns the pieces of a log that has only grown. The last snapshot reads all of it, and so checks that."""
        earlier = self._grown.get(path)
        if earlier is None or earlier.version.inode != version.inode or earlier.entry.size > version.size:
            return ()
        if _sample(file, earlier.entry.size) != earlier.sample:
            return ()
        pieces = earlier.entry.pieces
        full = next((number for number, piece in enumerate(pieces) if piece.size != PACK_SIZE), len(pieces))
        if len(pieces) - full > _MOST_SHORT_PIECES:
            return pieces[:full]
        return pieces


def _sample(file: BinaryIO, size: int) -> str:
    length = min(size, _SAMPLE)
    return digest_of(os.pread(file.fileno(), length, 0) + os.pread(file.fileno(), length, size - length))


def _note_change(path: str, seen: Observation, failures: Failures) -> None:
    if seen.ending:
        failures.lost[path] = GONE
    elif path in seen.databases:
        failures.locked.add(path)
    else:
        failures.unfinished.add(path)
