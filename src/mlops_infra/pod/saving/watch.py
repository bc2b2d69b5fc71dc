"""Watches the project's folder while the program runs, and remembers which files it has seen closed."""

from __future__ import annotations

import os
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from enum import Enum, auto
from threading import Lock

from mlops_infra.pod.common.open_files import Access
from mlops_infra.pod.saving.databases import JOURNALS, database_of, is_database
from mlops_infra.pod.saving.in_place import InPlace
from mlops_infra.pod.saving.replaced_folders import ReplacedFolders
from mlops_infra.pod.saving.scan import Scan, Scanner, Version
from mlops_infra.pod.snapshots.files import is_cut_short, is_log, lease, open_for_reading
from mlops_infra.pod.snapshots.home import place_of
from mlops_infra.pod.snapshots.snapshot import FILE, FOLDER, parents_of

PAUSE = 3
"""The seconds without a change after which the program is taken to have finished what it wrote."""
_DYING = 5
"""The seconds that may pass between the moment when the kernel closes a killed program's files, and its end."""
_NOTICED = 1
"""The seconds for which no snapshot takes a file that was open for longer, in case the program has just died."""
_SETTLING = 0.05
_RESTLESS = 3
"""A file that was written so often without a pause does not keep the others from having one."""


class Ending(Enum):
    """How the program has ended, which tells what its closed files prove."""

    SUCCEEDED = auto()
    """It has closed them itself."""
    OBEYED = auto()
    """It was told to stop, and has exited with 0. The signal may have killed a process that had files open."""
    INTERRUPTED = auto()
    """It has failed, or the signal has ended it. It may also have been between two files of a checkpoint."""
    KILLED = auto()
    """Its end came without warning, so the kernel may have closed any file."""


@dataclass(frozen=True)
class Observation:
    """The project's folder at one moment. All times are those of the watch's clock."""

    time: float
    scan: Scan = field(default_factory=Scan)
    changed: dict[str, Version] = field(default_factory=dict)
    """The entries that differ from the code."""
    deleted: tuple[str, ...] = ()
    """The entries of the code that are gone."""
    unfinished: frozenset[str] = frozenset()
    """The files that are being written, or were when the program was killed."""
    began: dict[str, float] = field(default_factory=dict)
    """When the program was first seen to write each entry's present version, or to make a folder."""
    last_change: float = 0
    """When something has last changed, apart from logs and from files that change all the time."""
    ending: Ending | None = None
    in_place: frozenset[str] = frozenset()
    """The open files that the program changes in place, such as mapped ones."""
    databases: frozenset[str] = frozenset()
    """The databases of SQLite that are in use. Their journals are in `changed` only after the program's end."""
    restless: frozenset[str] = frozenset()
    """The files that are written again and again without a pause."""
    rewritten: frozenset[str] = frozenset()
    """The files that the program has written more than once."""
    complete: frozenset[str] = frozenset()
    """The numbered folders that have all files of a predecessor which the program has deleted."""

    def stays_open(self, path: str) -> bool:
        """Whether a file is of use while it is open, and so is saved as it is."""
        return is_log(path) or path in self.in_place or path in self.databases or database_of(path) in self.databases


class Watch:
    """The observer of a project's folder, which several threads may use. `code` is the folder before the program."""

    def __init__(
        self,
        scanner: Scanner,
        code: Mapping[str, Version],
        clock: Callable[[], float] = time.monotonic,
        accesses: Callable[[], Mapping[int, Access]] = dict,
    ) -> None:
        self.top, self.outputs, self.code, self.clock = scanner.top, scanner.outputs, code, clock
        self.latest = self._previous = Observation(clock())
        self._scanner, self._lock = scanner, Lock()
        self._closed: dict[str, Version] = {}
        self._just_closed: dict[str, float] = {}
        """When each file was first seen closed after it had been open, for as long as that proves nothing."""
        self._open_at_signal: dict[str, Version] = {}
        self._streaks: dict[str, int] = {}
        self._replaced = ReplacedFolders()
        self._in_place = InPlace(accesses)
        self._was_in_place: dict[str, float] = {}
        """When each file was last seen changed in place, while the program's death may be what has closed it."""

    def observe(self) -> Observation:
        """Observes the folder while the program lives."""
        with self._lock:
            seen = self._observe()
            # The program may have died a moment ago, which closes its files too.
            killed = {path for path, version in self._open_at_signal.items() if seen.changed.get(path) == version}
            for path, at in self._just_closed.items():
                if seen.time < at + _NOTICED and path in seen.changed and at > seen.began[path] + _NOTICED:
                    killed.add(path)
            self.latest = replace(seen, unfinished=seen.unfinished | killed)
            return self.latest

    def observe_before_signal(self) -> None:
        """Notes which files are open while the program is paused, just before it gets a signal."""
        self.observe()
        with self._lock:
            self._in_place.ask(self.clock())
        seen = self.observe()
        # A process is paused only when its present write has ended.
        for _ in range(20):
            if not seen.unfinished:
                break
            time.sleep(_SETTLING)
            before, seen = seen, self.observe()
            if before.changed == seen.changed:
                break
        with self._lock:
            self._open_at_signal |= {path: self._previous.changed[path] for path in self._previous.unfinished}

    def observe_end(self, ending: Ending) -> Observation:
        """Observes the folder after the program's end, when no file is open any more, whole or not."""
        with self._lock:
            closed_in_life = self._closed
            in_place = frozenset(self._was_in_place)
            seen = replace(self._observe(has_ended=True), in_place=in_place)
        if ending is Ending.SUCCEEDED:
            return replace(seen, ending=ending)

        def is_unfinished(path: str, version: Version) -> bool:
            if version.kind != FILE or seen.stays_open(path):
                return False
            is_proven = closed_in_life.get(path) == version and path not in self._just_closed
            if self._open_at_signal.get(path) == version or (ending is Ending.KILLED and not is_proven):
                return not is_database(place_of(path, self.top))
            # A launcher has killed its worker, or an exception has closed it.
            return is_cut_short(place_of(path, self.top))

        unfinished = {path for path, version in seen.changed.items() if is_unfinished(path, version)}
        return replace(seen, unfinished=seen.unfinished | unfinished, ending=ending)

    def observe_remains(self, whole: Mapping[str, Version], known: Observation) -> Observation:
        """Observes a folder whose own watch was killed. That had seen the `whole` files closed, and left `known`."""
        self._closed = dict(whole)
        self._was_in_place = dict.fromkeys(known.in_place, self.clock())
        self._previous = replace(self._previous, rewritten=known.rewritten)
        return self.observe_end(Ending.KILLED)

    def _observe(self, *, has_ended: bool = False) -> Observation:
        before = self._previous
        scan = self._scanner.scan(lists_all=has_ended)
        changed = {path: version for path, version in scan.versions.items() if self._is_changed(path, version)}
        databases = self._join_journals(changed, scan, has_ended=has_ended)
        for folder in {parent for path in changed for parent in parents_of(path)} - changed.keys():
            changed[folder] = scan.versions[folder]
        files = {path: version for path, version in changed.items() if version.kind == FILE and not is_log(path)}
        self._closed = {path: version for path, version in files.items() if self._is_closed(path, version)}
        now = self.clock()
        databases |= {path for path in files.keys() - self._closed.keys() if is_database(place_of(path, self.top))}
        opened = {path: files[path] for path in files.keys() - self._closed.keys() - databases}
        in_place = self._changed_in_place(opened, changed, now)
        unfinished = frozenset(opened.keys() - in_place)
        closed_now = dict.fromkeys(before.unfinished & self._closed.keys(), now)
        self._just_closed = {path: at for path, at in self._just_closed.items() if now < at + _DYING} | closed_now
        began, last_change = {}, now if closed_now or before.changed.keys() - changed.keys() else before.last_change
        self._streaks = {path: count for path, count in self._streaks.items() if path in changed}
        rewritten = changed.keys() & before.rewritten
        for path, version in changed.items():
            earlier = before.changed.get(path)
            if earlier == version or (earlier and earlier.kind == version.kind == FOLDER):
                began[path] = before.began[path]
                continue
            if path in before.unfinished or path in before.in_place:
                began[path] = before.began[path]
            else:
                began[path] = now
                if earlier and version.kind == FILE:
                    rewritten.add(path)
                is_again = earlier is not None and now < before.began[path] + PAUSE
                self._streaks[path] = self._streaks.get(path, 0) + 1 if is_again else 1
            if self._streaks.get(path, 0) < _RESTLESS and not (earlier and before.stays_open(path)):
                last_change = now
        self._previous = Observation(
            now,
            scan,
            changed,
            self._deleted(scan),
            unfinished,
            began,
            last_change,
            in_place=in_place,
            databases=frozenset(databases),
            restless=frozenset(path for path, count in self._streaks.items() if count >= _RESTLESS),
            rewritten=frozenset(rewritten),
            complete=self._replaced.complete_among(changed),
        )
        return self._previous

    def _join_journals(self, changed: dict[str, Version], scan: Scan, *, has_ended: bool) -> set[str]:
        """Returns the databases that have journals. While the program runs, a change of these counts as theirs."""
        databases = set()
        for journal in [path for path in changed if path.endswith(JOURNALS)]:
            database = database_of(journal)
            is_beside_file = database in scan.versions and changed[journal].kind == FILE
            if not (is_beside_file and is_database(place_of(database, self.top))):
                continue
            databases.add(database)
            version = changed.setdefault(database, scan.versions[database])
            if journal.endswith("-shm"):
                del changed[journal]  # SQLite builds it again.
            elif not has_ended:
                changed[database] = version._replace(ctime_ns=max(version.ctime_ns, changed.pop(journal).mtime_ns))
        return databases

    def _changed_in_place(
        self, opened: Mapping[str, Version], changed: Mapping[str, Version], now: float
    ) -> frozenset[str]:
        began = self._previous.began

        def has_noted_progress(path: str) -> bool:
            """Whether the program has written and closed another file while this one was open."""
            for other, version in changed.items():
                is_later = began.get(other, 0) > began.get(path, now) or version.mtime_ns >= opened[path].mtime_ns
                if is_later and opened[path].size and version.kind == FILE and self._is_closed(other, version):
                    return True
            return False

        self._in_place.note(opened, self._previous.scan.versions, now)
        found = frozenset(
            path for path in self._in_place.paths(has_noted_progress) if not is_cut_short(place_of(path, self.top))
        )
        recent = {path: at for path, at in self._was_in_place.items() if path not in opened and now < at + _DYING}
        self._was_in_place = recent | dict.fromkeys(found, now)
        return found

    def _is_changed(self, path: str, version: Version) -> bool:
        sent = self.code.get(path)
        if sent and sent.kind == version.kind == FOLDER:
            return sent.mode != version.mode  # Its time changes with each `__pycache__`.
        return sent != version

    def _deleted(self, scan: Scan) -> tuple[str, ...]:
        gone = self.code.keys() - scan.versions.keys()
        outermost = (path for path in gone if path.rpartition("/")[0] not in gone)
        return tuple(sorted(path for path in outermost if not os.path.lexists(place_of(path, self.top))))

    def _is_closed(self, path: str, version: Version) -> bool:
        if self._closed.get(path) == version:
            return True
        try:
            with open_for_reading(place_of(path, self.top)) as file:
                return lease(file) and Version.of(os.fstat(file.fileno())) == version
        except (FileNotFoundError, NotADirectoryError, IsADirectoryError, BlockingIOError):
            return False
        except OSError:
            return True  # The attempt to copy it reports the error.
