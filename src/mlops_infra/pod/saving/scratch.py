"""Scratch data: what a program writes below /tmp, or where a plain line of `.mlopsignore` keeps files from being sent.

That may be a model, or an unpacked data set. So it is saved, but only with the room and the time that the other results
leave, and it never fails a run.
"""

from __future__ import annotations

import posixpath
from collections import Counter
from collections.abc import Collection, Container, Mapping

from mlops_infra.pod.saving.scan import Version
from mlops_infra.pod.saving.set_aside import POINTER_SIZE
from mlops_infra.pod.snapshots.home import TMP, is_outside_project
from mlops_infra.pod.snapshots.ignore import Ignored
from mlops_infra.pod.snapshots.snapshot import FILE, FOLDER, Entry, is_below, is_inside, parents_of

NO_ROOM = "the store has no room for this scratch data"
NOT_UPLOADED = "this scratch data has not been uploaded yet"
FOLLOWS_UNSAVED = "it may mark unsaved scratch data as complete"
_PORTION = 128 * 2**20
"""The bytes of scratch data that one snapshot adds while the program runs."""
_FILES_OF_A_CHECKPOINT = 32
"""So many files of one folder go into the same portion, because they may be replaced before the next one."""


class Scratch:
    """Tells which paths are scratch data. `unsent` has the plain lines of each `.mlopsignore`."""

    def __init__(self, unsent: Mapping[str, str], outputs: str) -> None:
        self._unsent = Ignored(unsent) if any(unsent.values()) else None
        self._outputs = outputs
        self._folders: dict[str, bool] = {"": False}

    def has(self, path: str, *, is_folder: bool = False) -> bool:
        if is_outside_project(path):
            return path.startswith(f"{TMP}/")
        if self._unsent is None or is_inside(path, self._outputs) or is_inside(self._outputs, path):
            return False
        folder = posixpath.dirname(path)
        if folder not in self._folders:
            self._folders[folder] = self.has(folder, is_folder=True)
        return self._folders[folder] or self._unsent.matches(path, is_folder=is_folder)

    def paths_among(self, entries: Mapping[str, Entry | Version]) -> set[str]:
        return {path for path, entry in entries.items() if self.has(path, is_folder=entry.kind == FOLDER)}

    def root_of(self, file: str, known: Container[str]) -> str:
        """Returns the outermost folder of scratch data around a file that is not `known`, or else the file."""
        folders = (folder for folder in reversed(list(parents_of(file))) if folder not in known)
        return next((folder for folder in folders if self.has(folder, is_folder=True)), file)

    def marks_of(self, unsaved: Collection[str], changed: Mapping[str, Version]) -> set[str]:
        """Returns the tiny files that were written after unsaved ones, beside or above them, such as `.done`.

        A restart that got such a mark would take a part of a data set for all of it.
        """
        if not unsaved:
            return set()
        files = {path: version for path, version in changed.items() if version.kind == FILE and self.has(path)}
        missing = {path for path in files if is_below(path, unsaved)}
        oldest: dict[str, int] = {}
        for path in sorted(missing, key=lambda path: files[path].mtime_ns):
            for folder in parents_of(path):
                oldest.setdefault(folder, files[path].mtime_ns)
        marks = set()
        for path in files.keys() - missing:
            since = oldest.get(posixpath.dirname(path))
            if since is not None and files[path].mtime_ns >= since and files[path].size < POINTER_SIZE:
                marks.add(path)
        return marks


def first_portion(files: Mapping[str, Version]) -> dict[str, Version]:
    """Returns the newest files. The next snapshot of the other results waits for no more than these."""
    portion = {}
    size = 0
    for path in sorted(files, key=lambda path: -files[path].mtime_ns):
        if size >= _PORTION:
            break
        portion[path] = files[path]
        size += files[path].size
    counts = Counter(map(posixpath.dirname, files))
    small = {folder for folder in map(posixpath.dirname, portion) if counts[folder] <= _FILES_OF_A_CHECKPOINT}
    return portion | {path: version for path, version in files.items() if posixpath.dirname(path) in small}
