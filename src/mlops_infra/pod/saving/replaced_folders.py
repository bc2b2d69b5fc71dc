"""Recognises a complete checkpoint by its predecessor, also if the program deleted that before a snapshot had it.

A program that keeps only its newest checkpoint, and writes one every few seconds, never has an old one.
"""

from __future__ import annotations

import posixpath
import re
from collections import Counter, defaultdict
from collections.abc import Mapping

from mlops_infra.pod.saving.scan import Version
from mlops_infra.pod.saving.set_aside import form_of
from mlops_infra.pod.snapshots.snapshot import FILE, FOLDER, parents_of

_NUMBER = re.compile(r"[a-f]*\d[\da-f]*")
"""A step, a score or a digest in a name."""
_MOST_FILES = 5000
"""A folder with more is not taken for a checkpoint."""


def _forms_of(folder: str, files: list[str]) -> Counter[str]:
    return Counter(_NUMBER.sub("0", path[len(folder) :]) for path in files)


class ReplacedFolders:
    """Remembers which files the numbered folders had that the program has deleted."""

    def __init__(self) -> None:
        self._fullest: dict[str, list[str]] = {}
        """The files of each numbered folder when it had the most. An observation may catch it half deleted."""
        self._deleted: dict[tuple[str, str], Counter[str]] = {}
        """The files of the deleted folders of each series, without their numbers."""

    def complete_among(self, changed: Mapping[str, Version]) -> frozenset[str]:
        """Takes the next observation, and returns the folders that have all files of their deleted predecessor."""
        numbered = {
            path
            for path, version in changed.items()
            if version.kind == FOLDER and _NUMBER.search(posixpath.basename(path))
        }
        files = defaultdict(list)
        for path, version in changed.items():
            if numbered and version.kind == FILE:
                for folder in numbered.intersection(parents_of(path)):
                    files[folder].append(path)
        for folder in self._fullest.keys() - numbered:
            # This one may have been seen only half written, so the files of its predecessors count too.
            series = form_of(folder, _NUMBER)
            earlier = self._deleted.get(series, Counter())
            self._deleted[series] = earlier | _forms_of(folder, self._fullest.pop(folder))
        for folder, present in files.items():
            if len(self._fullest.get(folder, ())) <= len(present) <= _MOST_FILES:
                self._fullest[folder] = present
        for parent, name in list(self._deleted):
            if _NUMBER.search(posixpath.basename(parent)) and parent not in changed:
                del self._deleted[parent, name]
        complete = set()
        for folder, present in files.items():
            expected = self._deleted.get(form_of(folder, _NUMBER))
            if expected is not None and not expected - _forms_of(folder, present):
                complete.add(folder)
        return frozenset(complete)
