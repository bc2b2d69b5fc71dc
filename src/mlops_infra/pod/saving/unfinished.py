"""Decides what a snapshot leaves as it was, because the program is still writing it.

The kernel tells which files are open for writing. Unless the program declares it, nothing tells that a folder is
complete, or which files belong together. So these rules err on the side of the older state: that costs some work, and
half a checkpoint the run. They drop nothing, because the last snapshot has both states.
"""

from __future__ import annotations

import posixpath
from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Mapping
from functools import cached_property

from mlops_infra.pod.saving.scan import Version
from mlops_infra.pod.saving.set_aside import COMPLETE, LONGEST_CHECKPOINT, POINTER_SIZE, form_of
from mlops_infra.pod.saving.watch import PAUSE, Ending, Observation
from mlops_infra.pod.snapshots.snapshot import FILE, FOLDER, LINK, Entry, is_below, parents_of

_TOGETHER = 30
"""Files that are begun within so many seconds may belong to one checkpoint."""
_BETWEEN_SHARDS = 10
"""The seconds that may pass between two files of a numbered folder."""
_LONGEST_WAIT = 60
"""The seconds after which a new numbered folder without open files is taken as it is."""


def may_belong_together(seconds: float) -> bool:
    """Whether a file that was begun so many seconds after an unfinished one may be of the same checkpoint."""
    return -_TOGETHER <= seconds <= LONGEST_CHECKPOINT


def _is_numbered(folder: str) -> bool:
    return any(map(str.isdigit, posixpath.basename(folder)))


def _marked_folders(paths: Iterable[str]) -> set[str]:
    return {posixpath.dirname(path) for path in paths if path.endswith(f"/{COMPLETE}")}


class Unfinished:
    """The rules for one observation. `previous` are the entries of the last snapshot."""

    def __init__(self, seen: Observation, previous: Mapping[str, Entry | Version], code: Mapping[str, Version]) -> None:
        self._seen, self._previous, self._code = seen, previous, code

    def roots(self, open_files: Collection[str], postponed: Collection[str] = ()) -> set[str]:
        """Returns the paths that keep their previous state, with all that is below them.

        `postponed` files are whole, but are not stored yet.
        """
        if self._seen.ending:
            open_files = [path for path in open_files if not self._is_vouched_for(path)]
        roots = {self._folder_being_written(path) or path for path in open_files}
        roots |= self._written_with({path for path in open_files if path in roots})
        if self._seen.ending is not Ending.SUCCEEDED:
            roots |= self._undeclared()
        if not self._seen.ending:
            roots |= {folder for folder in self._new_folders if self._may_get_more_files(folder)}
        roots |= self._pointers_to(filter(_is_numbered, roots & self._new_folders))
        roots |= {self.outermost_new_folder(path) or path for path in postponed}
        return roots | self._links_into(roots) | self.predecessors_of(roots)

    def with_companions(self, waiting: set[str]) -> set[str]:
        """Returns the paths that keep their previous state while these whole ones wait for the store."""
        if not waiting:
            return set()
        progress = self._progress_files_of(path for path in self._seen.in_place if is_below(path, waiting))
        states = {path for path in progress if not self._seen.stays_open(path)}
        roots = waiting | progress | self._written_with((waiting | states) & self._previous.keys())
        roots |= self._pointers_to(filter(self._is_in_series, waiting))
        return roots | self._links_into(roots) | self.predecessors_of(roots)

    def _progress_files_of(self, in_place: Iterable[str]) -> set[str]:
        """Returns the changed small files beside and above these ones, which may say how far they are filled."""
        folders = {folder for path in in_place for folder in ("", *parents_of(path))}
        found = set()
        for path, version in self._seen.changed.items():
            is_small = version.kind == FILE and version.size < POINTER_SIZE
            is_saved = path in self._previous and self._previous[path].mtime_ns == version.mtime_ns
            if is_small and not is_saved and posixpath.dirname(path) in folders:
                found.add(path)
        return found

    def _is_vouched_for(self, path: str) -> bool:
        marks = [self._seen.changed[f"{folder}/{COMPLETE}"] for folder in self._declared.intersection(parents_of(path))]
        return any(self._seen.changed[path].mtime_ns <= mark.mtime_ns for mark in marks)

    def outermost_new_folder(self, path: str) -> str:
        return next((folder for folder in reversed(list(parents_of(path))) if folder in self._new_folders), "")

    @cached_property
    def _new_folders(self) -> set[str]:
        earlier: tuple[Mapping[str, Entry | Version], ...] = (self._previous, self._code)
        known = {path for entries in earlier for path, entry in entries.items() if entry.kind == FOLDER}
        return {path for path, version in self._seen.changed.items() if version.kind == FOLDER} - known

    @cached_property
    def _below(self) -> dict[str, set[str]]:
        """All paths in each folder, now or in the last snapshot."""
        found = defaultdict(set)
        for path in self._seen.changed.keys() | self._previous.keys():
            for folder in parents_of(path):
                found[folder].add(path)
        return found

    @cached_property
    def _series(self) -> Counter[tuple[str, str]]:
        """The number of folders of each form."""
        stored = {path for path, entry in self._previous.items() if entry.kind == FOLDER}
        return Counter(map(form_of, self._new_folders | stored))

    def _began(self, path: str) -> float:
        return self._seen.began.get(path, self._seen.time)

    def _has_moved_on(self, since: str, others: Iterable[str], seconds: float = _TOGETHER) -> bool:
        """Whether the program has begun one of these files long after that path, which therefore just stays open."""
        limit = self._began(since) + seconds
        return any(self._seen.began.get(path, limit) > limit and not self._seen.stays_open(path) for path in others)

    def _folder_being_written(self, open_file: str) -> str:
        """Returns the new folder that is unfinished while this file is, if there is one."""
        folders = [folder for folder in reversed(list(parents_of(open_file))) if folder in self._new_folders]
        folders = [folder for folder in folders if self._declared.isdisjoint({folder, *self._below[folder]})]
        spans = {folder: LONGEST_CHECKPOINT if _is_numbered(folder) else _TOGETHER for folder in folders}
        folders = [
            folder for folder in folders if not self._has_moved_on(open_file, self._below[folder], spans[folder])
        ]
        # A folder that holds a series of checkpoints is no checkpoint itself.
        in_series = list(filter(self._is_in_series, folders))
        return next(iter(in_series or folders), "")

    def _is_in_series(self, folder: str) -> bool:
        return folder in self._new_folders and self._series[form_of(folder)] > 1

    def _may_get_more_files(self, folder: str) -> bool:
        """Judges a folder without a predecessor. A restart compares the others with theirs."""
        if any(map(self._is_in_series, (folder, *parents_of(folder)))) or is_below(folder, self._declared):
            return False
        complete = self._seen.complete
        if is_below(folder, complete) or not complete.isdisjoint(self._below[folder]):
            return False
        born = self._began(folder)
        is_old = self._seen.time >= born + (_LONGEST_WAIT if _is_numbered(folder) else _TOGETHER)
        if is_old or not self._declared.isdisjoint(self._below[folder]):
            return False
        files = [path for path in self._below[folder] if path in self._seen.changed and not self._seen.stays_open(path)]
        last = max(map(self._began, files), default=born)
        return self._seen.time < last + (_BETWEEN_SHARDS if _is_numbered(folder) else PAUSE)

    @cached_property
    def _declared(self) -> set[str]:
        """The folders that the program has declared complete, and in which it has replaced no file since."""
        changed = self._seen.changed
        found = set()
        for folder in _marked_folders(changed):
            mark = changed[f"{folder}/{COMPLETE}"]
            saved = [path for path in self._below[folder] if path in changed and path in self._previous]
            replaced = [
                path for path in saved if changed[path].mtime_ns > max(mark.mtime_ns, self._previous[path].mtime_ns)
            ]
            if all(changed[path].kind != FILE or self._seen.stays_open(path) for path in replaced):
                found.add(folder)
        return found

    def _undeclared(self) -> set[str]:
        """Returns the folders that await their mark, because they or others of their series have had one."""
        marked = _marked_folders(self._seen.changed) | _marked_folders(self._previous)
        forms = set(map(form_of, marked))
        awaiting = marked | {folder for folder in self._new_folders if form_of(folder) in forms}
        return (awaiting & self._seen.changed.keys()) - self._declared

    def _written_with(self, open_files: Collection[str]) -> set[str]:
        """Returns the files that were replaced together with an open one, such as the state beside the weights."""
        opened = defaultdict(list)
        for path in open_files:
            opened[posixpath.dirname(path)].append(self._began(path))
        found = set()
        for path, entry in self._previous.items():
            version, times = self._seen.changed.get(path), opened.get(posixpath.dirname(path), ())
            if (
                not version
                or version.kind == FOLDER
                or version.mtime_ns == entry.mtime_ns
                or self._seen.stays_open(path)
            ):
                continue
            if any(self._began(path) <= began + _TOGETHER for began in times):
                found.add(path)
        return found | self._never_saved_partners(found | (self._previous.keys() & open_files))

    def _never_saved_partners(self, replaced: Iterable[str]) -> set[str]:
        """Returns the files that were rewritten beside these ones, and whose earlier state no snapshot has caught."""
        latest = {posixpath.dirname(path): self._began(path) for path in sorted(replaced, key=self._began)}
        return {
            path
            for path in self._seen.rewritten - self._previous.keys()
            if posixpath.dirname(path) in latest
            and abs(self._began(path) - latest[posixpath.dirname(path)]) <= _TOGETHER
            and not self._seen.stays_open(path)
        }

    def _pointers_to(self, folders: Iterable[str]) -> set[str]:
        """Returns the small files beside these folders that were written after them, such as DeepSpeed's `latest`."""
        since = {posixpath.dirname(folder): self._began(folder) for folder in folders}
        found = set()
        for path, version in self._seen.changed.items():
            is_later = self._began(path) >= since.get(posixpath.dirname(path), float("inf"))
            # Megatron's is latest_checkpointed_iteration.txt.
            may_point = "latest" in posixpath.basename(path) or not self._seen.stays_open(path)
            if is_later and may_point and version.kind == FILE and version.size < POINTER_SIZE:
                found.add(path)
        return found

    def _links_into(self, roots: Collection[str]) -> set[str]:
        links = {path: version.target for path, version in self._seen.changed.items() if version.kind == LINK}
        targets = {path: posixpath.normpath(posixpath.join(posixpath.dirname(path), links[path])) for path in links}
        return {path for path, target in targets.items() if is_below(target, roots) and target not in self._previous}

    def predecessors_of(self, roots: Collection[str]) -> set[str]:
        """Returns what the program has deleted from a folder in which it is still writing something."""
        newest: dict[str, str] = {}
        for root in sorted(roots, key=self._began):
            newest[posixpath.dirname(root)] = root
        successors = defaultdict(list)
        for path in self._seen.changed.keys() - self._previous.keys():
            successors[posixpath.dirname(path), posixpath.splitext(path)[1]].append(path)
        found = set()
        for path in self._previous.keys() - self._seen.changed.keys():
            folder, suffix = posixpath.dirname(path), posixpath.splitext(path)[1]
            if folder in newest and not self._has_moved_on(newest[folder], successors[folder, suffix]):
                found.add(path)
        return found
