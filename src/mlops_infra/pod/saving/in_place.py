"""Tells the open files that a program changes in place from those that it writes from start to end.

The first kind is of use at any moment, as it would be on an ordinary disk. The second is of use only when it is closed.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass

from mlops_infra.pod.common.open_files import Access
from mlops_infra.pod.saving.scan import Version

_OPENING = 10


@dataclass
class _OpenFile:
    since: float
    latest: Version
    had_content: bool
    was_truncated: bool = False
    access: Access | None = None


class InPlace:
    """Remembers how each open file is used. `accesses` returns that by inode, for all files of the program."""

    def __init__(self, accesses: Callable[[], Mapping[int, Access]]) -> None:
        self._accesses = accesses
        self._files: dict[str, _OpenFile] = {}
        self._asked = float("-inf")

    def note(self, present: Mapping[str, Version], before: Mapping[str, Version], now: float) -> None:
        """Takes the files that are open now. `before` has all files of the previous observation."""
        files = {}
        for path, version in present.items():
            known = self._files.get(path)
            if known is None or known.latest.inode != version.inode:
                earlier = before.get(path)
                has_content = earlier is not None and earlier.inode == version.inode and earlier.size > 0
                known = _OpenFile(now, earlier or version, has_content)
            # A library may also shrink a file that it has long been updating.
            if version.size < known.latest.size and now < known.since + _OPENING:
                known.was_truncated = True
            known.latest = version
            files[path] = known
        self._files = files
        if files:
            age = now - max(file.since for file in files.values())
            # Asking costs a process for each of the program's, and the answer for an old file hardly changes.
            if now >= self._asked + max(age / 2, 2):
                self.ask(now)

    def ask(self, now: float) -> None:
        self._asked = now
        accesses = self._accesses()
        for file in self._files.values():
            file.access = accesses.get(file.latest.inode, file.access)

    def paths(self, has_noted_progress: Callable[[str], bool]) -> Collection[str]:
        """Returns the open files that are changed in place.

        Some libraries also open a checkpoint for reading and writing, so that alone is not enough.
        """
        found = set()
        for path, file in self._files.items():
            is_updated = False
            if file.access is Access.UPDATING:
                is_updated = not file.was_truncated if file.had_content else has_noted_progress(path)
            if is_updated or file.access in (Access.MAPPED, Access.APPENDING):
                found.add(path)
        return found
