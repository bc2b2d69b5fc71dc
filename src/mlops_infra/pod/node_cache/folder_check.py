"""Checks in a pod that the program will find files in each folder of `--data`. Its node has checked only the whole."""

from __future__ import annotations

import os
import posixpath
import re
from collections.abc import Callable, Collection, Iterator, Mapping
from itertools import islice
from pathlib import Path, PurePosixPath

from mlops_infra.pod.common.contract import Recipe
from mlops_infra.pod.common.folders import ASK_FOR_DOCTOR, CHECKED_AT, is_folder
from mlops_infra.pod.common.job import RunError

_MOUNTS = Path("/proc/self/mounts")
_SAMPLE = 1000
"""How many entries are looked at. A data set may have millions."""
_OTHER_MODE = "Ask your administrator to set the folder's `group` in cluster.yaml, or to change the mode."


def check_folders_of_run(recipe: Recipe, say: Callable[[str], None]) -> None:
    """The pod of a sweep, a schedule or a release has no folders. What it starts checks them."""
    if recipe.has_program:
        check_folders(recipe.data, say)


def check_folders(data: Mapping[str, str], say: Callable[[str], None]) -> None:
    """Raises RunError if the program could read nothing in one of them. It warns if that is so for some entries."""
    root = Path(CHECKED_AT)
    for shown_at, address in data.items():
        if not is_folder(address):
            continue
        try:
            _check_part(root, address)
            if (root / address).is_dir():
                _check_entries(root, address, shown_at, [*data, "/shared"], say)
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


def _check_entries(
    root: Path, address: str, shown_at: str, mounted: Collection[str], say: Callable[[str], None]
) -> None:
    entries = _entries(root / address)
    if not entries:
        raise RunError(f"{address} is empty.", f"Is that the right place? {ASK_FOR_DOCTOR}")
    faults = [fault for entry in entries if (fault := _fault_of(entry, shown_at, mounted))]
    if not faults:
        return
    problem, remedy = faults[0]
    if len(faults) == len(entries):
        raise RunError(f"Nothing in {address} can be read: {problem}.", remedy)
    say(f"not all of {address} can be read: {problem}. {remedy}")


def _fault_of(entry: Path, shown_at: str, mounted: Collection[str]) -> tuple[str, str] | None:
    """Returns why the program cannot read an entry, and the remedy."""
    if entry.is_symlink():
        target = PurePosixPath(posixpath.normpath(posixpath.join(shown_at, entry.readlink())))
        if any(map(target.is_relative_to, mounted)):
            return None
        remedy = "Give --data a folder that has the target too. For an absolute link, use the path that the host has."
        return f"{entry.name} is a link to {entry.readlink()}, which the pod does not have", remedy
    if os.access(entry, os.R_OK | os.X_OK if entry.is_dir() else os.R_OK):
        return None
    facts = entry.stat()
    return f"{entry.name} has the owner {facts.st_uid}:{facts.st_gid} and mode {facts.st_mode & 0o777:o}", _OTHER_MODE


def _entries(folder: Path) -> list[Path]:
    with os.scandir(folder) as listed:
        return sorted(Path(entry) for entry in islice(listed, _SAMPLE) if entry.name != "lost+found")


def _mount_points() -> Iterator[Path]:
    for line in _MOUNTS.read_bytes().splitlines():
        unescaped = re.sub(rb"\\([0-7]{3})", lambda code: bytes([int(code[1], 8)]), line.split(b" ")[1])
        yield Path(os.fsdecode(unescaped))
