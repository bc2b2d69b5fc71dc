"""Checks in a pod that the program will find files in each folder of `--data`. Its node has checked only the whole."""

from __future__ import annotations

import os
import re
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field
from itertools import islice
from pathlib import Path, PurePosixPath

from mlops_infra.pod.common.run_error import RunError
from mlops_infra.pod.contract.folders import ASK_FOR_DOCTOR, CHECKED_AT, is_folder

_MOUNTS = Path("/proc/self/mounts")
_SAMPLE = 1000
"""How many entries of one folder are looked at. A data set may have millions."""
_MOST_ENTRIES = 5000
"""After so many entries the search for a file opens no further folder. A NAS may be slow."""
_MOST_LINKS = 40
"""Linux follows no more in one path."""
_OTHER_PLACE = f"Is that the right place? {ASK_FOR_DOCTOR}"
_OTHER_TARGET = "Give --data a folder that has the target too. For an absolute link, use the path that the host has."
_OTHER_MODE = "Ask your administrator to set the folder's `group` in cluster.yaml, or to change the mode."


@dataclass
class _Findings:
    """What a search for a readable file has seen. Each fault is a problem with its remedy."""

    entries: int = 0
    faults: list[tuple[str, str]] = field(default_factory=list)
    has_file: bool = False
    is_complete: bool = True


class _Mounts:
    """The program's mounts. This container has the same folders at other paths, where links lead elsewhere."""

    def __init__(self, root: Path, data: Mapping[str, str]) -> None:
        self._points = [PurePosixPath(path) for path in (*data, "/shared")]
        self._places = {
            PurePosixPath(shown_at): Path(os.path.realpath(root / address))
            for shown_at, address in data.items()
            if is_folder(address)
        }

    def target_of(self, folder: PurePosixPath, name: str) -> PurePosixPath | None:
        """Returns the path without links that the program reaches by an entry of a folder; None for a loop."""
        path = folder
        parts = [name]
        links = 0
        while parts:
            path = PurePosixPath(os.path.normpath(path / parts.pop(0)))
            # Path.is_symlink would raise in a folder that pods may not enter.
            if self._point_of(path) in self._places and os.path.islink(self.place_of(path)):  # noqa: PTH114
                links += 1
                if links > _MOST_LINKS:
                    return None
                parts = [*self.place_of(path).readlink().parts, *parts]
                path = path.parent
        return path

    def is_unchecked(self, path: PurePosixPath) -> bool:
        """Whether it is in a bucket or in /shared, which this container may lack."""
        point = self._point_of(path)
        return point is not None and point not in self._places

    def has(self, path: PurePosixPath) -> bool:
        """Whether one of the folders has it, or may have it where pods cannot look."""
        if self._point_of(path) not in self._places:
            return False
        try:
            self.place_of(path).stat()
        except (FileNotFoundError, NotADirectoryError):
            return False
        except PermissionError:
            return True
        return True

    def place_of(self, path: PurePosixPath) -> Path:
        """Returns where this container has a path that is in one of the folders."""
        point = max(filter(path.is_relative_to, self._places))
        return self._places[point] / path.relative_to(point)

    def _point_of(self, path: PurePosixPath) -> PurePosixPath | None:
        """Returns the innermost mount point above it."""
        return max(filter(path.is_relative_to, self._points), default=None)


def check_folders(data: Mapping[str, str], say: Callable[[str], None]) -> None:
    """Raises RunError if the program could read nothing in one of them. It warns if that is so for some entries."""
    root = Path(CHECKED_AT)
    mounts = _Mounts(root, data)
    for shown_at, address in data.items():
        if not is_folder(address):
            continue
        try:
            _check_part(root, address)
            if (root / address).is_dir():
                _check_entries(address, PurePosixPath(shown_at), mounts, say)
            elif not os.access(root / address, os.R_OK):
                raise PermissionError
        except PermissionError:
            raise RunError(f"The owner or mode of {address} does not let pods read it.", _OTHER_MODE) from None
        except OSError as error:
            raise RunError(f"{address} cannot be read: {error.strerror}.", ASK_FOR_DOCTOR) from None


def _check_part(root: Path, address: str) -> None:
    """Raises RunError unless the kubelet can mount all of this part of a folder."""
    name, _, part = address.partition("/")
    if not part:
        return
    path = Path(os.path.realpath(root / address))
    if not path.is_relative_to(root / name):
        raise RunError(f"{address} is a link that is absolute or leaves {name}.", "Give --data what it leads to.")
    try:
        path.stat()
    except (FileNotFoundError, NotADirectoryError):
        above = next(parent for parent in path.parents if parent.is_dir())
        names = ", ".join(entry.name for entry in _entries(above)[:20])
        remedy = f"Correct --data. {above.relative_to(root)} has: {names}"
        raise RunError(f"The folder {name} has no {part}.", remedy) from None
    # The kubelet binds a part without the mounts below it.
    for mount in _mount_points():
        if path in mount.parents:
            inner = mount.relative_to(root)
            remedy = f"Give --data all of {name}, or only {inner}."
            raise RunError(f"{inner} is a mount of its own, and would look empty in {address}.", remedy)


def _check_entries(address: str, top: PurePosixPath, mounts: _Mounts, say: Callable[[str], None]) -> None:
    found = _search(top, mounts)
    if not found.entries:
        raise RunError(f"{address} is empty.", _OTHER_PLACE)
    # A whole sample of faults counts as evidence, because the rest may be too much to look at.
    is_unusable = not found.has_file and (found.is_complete or len(found.faults) >= _SAMPLE)
    if found.faults:
        problem, remedy = found.faults[0]
        if is_unusable:
            raise RunError(f"No readable file was found in {address}: {problem}.", remedy)
        say(f"not all of {address} can be read: {problem}. {remedy}")
    elif is_unusable:
        raise RunError(f"{address} has folders, but no file.", _OTHER_PLACE)
    elif not found.has_file:
        say(f"{address} has no file among the {found.entries} entries that were checked. {_OTHER_PLACE}")


def _search(top: PurePosixPath, mounts: _Mounts) -> _Findings:
    """Returns what the program has at the top of a folder, and below it up to the first readable file.

    A file at the top does not end the search, because it may be only a README.
    """
    found = _Findings()
    folders = [top]
    seen = {top}
    has_inner_file = False
    while folders and not has_inner_file and found.entries < _MOST_ENTRIES:
        folder = folders.pop()
        entries = _entries(mounts.place_of(folder))
        if len(entries) >= _SAMPLE:
            found.is_complete = False
        for entry in entries:
            found.entries += 1
            target = mounts.target_of(folder, entry.name)
            is_file = False
            if target and mounts.is_unchecked(target):
                is_file = True
            elif not target or not mounts.has(target):
                if entry.is_symlink():
                    problem = f"{folder / entry.name} is a link to {entry.readlink()}, which the pod does not have"
                    found.faults.append((problem, _OTHER_TARGET))
            elif problem := _why_unreadable(mounts.place_of(target)):
                found.faults.append((f"{folder / entry.name} {problem}", _OTHER_MODE))
            elif mounts.place_of(target).is_file():
                is_file = True
            elif mounts.place_of(target).is_dir() and target not in seen:
                seen.add(target)
                folders.append(target)
            found.has_file = found.has_file or is_file
            if is_file and folder != top:
                has_inner_file = True
                break
    if folders:
        found.is_complete = False
    return found


def _why_unreadable(path: Path) -> str:
    try:
        facts = path.stat()
    except PermissionError:
        return "leads into a folder that pods may not enter"
    if os.access(path, os.R_OK | os.X_OK if path.is_dir() else os.R_OK):
        return ""
    return f"has the owner {facts.st_uid}:{facts.st_gid} and mode {facts.st_mode & 0o777:o}"


def _entries(folder: Path) -> list[Path]:
    with os.scandir(folder) as listed:
        return sorted(islice((Path(entry) for entry in listed if entry.name != "lost+found"), _SAMPLE))


def _mount_points() -> Iterator[Path]:
    for line in _MOUNTS.read_bytes().splitlines():
        unescaped = re.sub(rb"\\([0-7]{3})", lambda code: bytes([int(code[1], 8)]), line.split(b" ")[1])
        yield Path(os.fsdecode(unescaped))
