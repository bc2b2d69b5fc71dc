"""Lists the project's folder, the home folder and /tmp, without caches, environments and what is not to be saved."""

from __future__ import annotations

import os
import stat
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from itertools import islice
from pathlib import Path
from typing import NamedTuple

from mlops_infra.pod.node_cache.leftovers import (
    IGNORED,
    IN_CACHE,
    MARKS_OF_ENVIRONMENTS,
    is_large_cache,
    may_have_results,
)
from mlops_infra.pod.saving.tmp_paths import TmpPaths, Use
from mlops_infra.pod.snapshots.home import (
    HOME,
    TMP,
    is_in_tmp,
    is_outside_project,
    is_result_in_home,
    place_of,
    with_tilde,
)
from mlops_infra.pod.snapshots.ignore import Ignored
from mlops_infra.pod.snapshots.snapshot import FILE, FOLDER, LINK, is_inside
from mlops_infra.pod.snapshots.spool import pinned_inside

MOST_ENTRIES = 200_000
"""A folder outside `outputs/` with more entries is listed only at the end. Watching it would take a core."""
_HIDDEN = "it is a hidden folder"
_UNNAMED = "it is in /tmp, and neither the command nor --env names it as a result"
_CACHES = frozenset(
    ("__pycache__", ".ipynb_checkpoints", ".venv", ".git", ".cache", ".mypy_cache", ".pytest_cache", ".ruff_cache")
) | {".tox", ".nox", ".pixi", "node_modules", HOME, TMP}
_DOWNLOADS = ("models--", "datasets--")


class Version(NamedTuple):
    """What the file system says about an entry. Every change of the entry gives another version."""

    kind: str
    mode: int
    size: int
    mtime_ns: int
    ctime_ns: int
    inode: int
    target: str = ""

    @classmethod
    def of(cls, status: os.stat_result, kind: str = FILE, target: str = "") -> Version:
        size = status.st_size if kind == FILE else 0
        return cls(kind, status.st_mode & 0o777, size, status.st_mtime_ns, status.st_ctime_ns, status.st_ino, target)


@dataclass
class Scan:
    """The entries of a folder by their paths."""

    versions: dict[str, Version] = field(default_factory=dict)
    left_out: dict[str, str] = field(default_factory=dict)
    """By path, why it was passed over on purpose. Environments and the caches of tools are not listed."""
    unreadable: dict[str, str] = field(default_factory=dict)
    """By path, the error. Such an entry may well exist."""
    crowded: set[str] = field(default_factory=set)
    """The folders that were not listed, because they have too many entries."""
    followed: dict[str, str] = field(default_factory=dict)
    """The target of each link that stands for its target."""


@dataclass
class Scanner:
    """Scans `top`. The patterns and the limit on entries do not apply within `outputs`.

    A link in `outputs` that leads to one of the `scratch` folders stands for its target, which goes with the pod.
    """

    top: Path
    outputs: str
    ignored: Ignored = field(default_factory=lambda: Ignored({}))
    scratch: tuple[Path, ...] = ()
    confined_to: Path = Path("/")
    """A folder that has become a link out of this one is unreadable."""
    has_home: bool = False
    """Whether the folder above `top` is scanned too."""
    tmp: TmpPaths | None = None
    """What the run names in /tmp. Without this, /tmp is not scanned."""
    _crowded: set[str] = field(default_factory=set)
    _lists_all: bool = True

    def scan(self, *, lists_all: bool = True) -> Scan:
        """Unless it `lists_all`, it leaves out the folders with more than MOST_ENTRIES, and names no leftovers."""
        self._lists_all = lists_all
        found = Scan()
        self._add_folder("", found, followed=(self.top,))
        if self.has_home:
            _add_root(HOME, self._add_home, found)
        if self.tmp is not None:
            _add_root(TMP, self._add_tmp, found)
        return found

    def _add_tmp(self, found: Scan) -> None:
        try:
            self._add_folder(TMP, found, followed=())
        except FileNotFoundError:
            pass
        except OSError as error:
            found.left_out[f"{TMP}/*"] = error.strerror or str(error)

    def _add_home(self, found: Scan) -> None:
        with pinned_inside(self.top.parent, self.confined_to) as itself, os.scandir(itself) as listing:
            children = [child for child in listing if is_result_in_home(child.name)]
            self._add_children(HOME, children, found, followed=())
        if self._lists_all:
            cache = f"{HOME}/.cache"
            with suppress(OSError), pinned_inside(place_of(cache, self.top), self.confined_to) as itself:
                large = filter(is_large_cache, itself.iterdir())
                found.left_out |= {f"{cache}/{path.name}": IN_CACHE for path in large}

    def _add_folder(self, folder: str, found: Scan, followed: tuple[Path, ...]) -> bool:
        """Adds what is in a folder. Returns False if the folder is left out."""
        with pinned_inside(place_of(folder, self.top), self.confined_to) as itself, os.scandir(itself) as listing:
            return self._add_children(folder, list(listing), found, followed)

    def _add_children(
        self, folder: str, children: list[os.DirEntry[str]], found: Scan, followed: tuple[Path, ...]
    ) -> bool:
        is_exempt = folder in ("", HOME, TMP) or is_inside(folder, self.outputs) or is_inside(self.outputs, folder)
        may_be_crowded = not is_exempt and not self._lists_all
        if folder not in ("", HOME, TMP, self.outputs) and any(
            child.name in MARKS_OF_ENVIRONMENTS for child in children
        ):
            return False
        before = len(found.versions)
        for child in children:
            path = f"{folder}/{child.name}" if folder else child.name
            try:
                self._add(path, child, found, followed)
            except (FileNotFoundError, NotADirectoryError):
                continue  # The program has just removed it.
            except (OSError, RecursionError) as error:
                found.unreadable[path] = getattr(error, "strerror", None) or str(error)
            if may_be_crowded and len(found.versions) - before > MOST_ENTRIES:
                while len(found.versions) > before:
                    found.versions.popitem()
                self._crowded.add(folder)
                found.crowded.add(folder)
                return False
        return True

    def _add(self, path: str, child: os.DirEntry[str], found: Scan, followed: tuple[Path, ...]) -> None:
        status = child.stat(follow_symlinks=False)
        if stat.S_ISLNK(status.st_mode) and (target := self._scratch_behind(path, followed)):
            status, followed = target.stat(), (*followed, target)
            found.followed[path] = str(target)
        is_folder = stat.S_ISDIR(status.st_mode)
        is_exempt = is_inside(path, self.outputs) or is_inside(self.outputs, path)
        if is_folder and not is_exempt and child.name.startswith(_DOWNLOADS):
            return
        if is_folder and child.name in _CACHES:
            if child.name == ".cache":
                self._note_leftover(path, child, IN_CACHE, found)
            return
        if self.tmp is not None and is_in_tmp(path):
            self._add_from_tmp(self.tmp, path, child, status, found)
        else:
            self._add_entry(path, child, status, found, followed)

    def _add_from_tmp(
        self, tmp: TmpPaths, path: str, child: os.DirEntry[str], status: os.stat_result, found: Scan
    ) -> None:
        inside = path.removeprefix(f"{TMP}/")
        use = tmp.use_of(inside)
        if use is Use.RESULT:
            self._add_entry(path, child, status, found, ())
        elif stat.S_ISDIR(status.st_mode) and tmp.leads_to_result(inside):
            before = len(found.versions)
            self._add_entry(path, child, status, found, ())
            if len(found.versions) == before + 1:
                del found.versions[path]  # It has no result yet.
        elif use is Use.UNKNOWN:
            self._note_leftover(path, child, _UNNAMED, found)

    def _note_leftover(self, path: str, child: os.DirEntry[str], why: str, found: Scan) -> None:
        """Notes what is never saved, but may be a result. While the program runs, much of that comes and goes."""
        if not self._lists_all or self._is_ignored(path, is_folder=child.is_dir(follow_symlinks=False)):
            return
        is_saved_through_link = any(map(place_of(path, self.top).is_relative_to, found.followed.values()))
        with suppress(OSError):
            if not is_saved_through_link and may_have_results(Path(child.path)):
                found.left_out[path] = why

    def _is_ignored(self, path: str, *, is_folder: bool) -> bool:
        if is_inside(path, self.outputs) or is_inside(self.outputs, path):
            return False
        return self.ignored.matches(with_tilde(path).removeprefix("/"), is_folder=is_folder)

    def _is_hidden(self, folder: str) -> bool:
        """Whether a folder outside the project is hidden, although the run does not name it."""
        if not (is_outside_project(folder) and folder.rpartition("/")[2].startswith(".")):
            return False
        return not (self.tmp and is_in_tmp(folder) and self.tmp.leads_to_result(folder.removeprefix(f"{TMP}/")))

    def _add_entry(
        self, path: str, child: os.DirEntry[str], status: os.stat_result, found: Scan, followed: tuple[Path, ...]
    ) -> None:
        is_folder = stat.S_ISDIR(status.st_mode)
        if self._is_ignored(path, is_folder=is_folder):
            found.left_out[path] = IGNORED
        elif is_folder and self._is_hidden(path):
            found.left_out[path] = _HIDDEN
        elif is_folder and path in self._crowded and not self._lists_all:
            found.crowded.add(path)
        elif is_folder:
            if self._add_folder(path, found, followed):
                found.versions[path] = Version.of(status, FOLDER)
        elif stat.S_ISLNK(status.st_mode):
            found.versions[path] = Version.of(status, LINK, self._target_of(path, child))
        elif stat.S_ISREG(status.st_mode):
            found.versions[path] = Version.of(status)

    def _scratch_behind(self, link: str, followed: tuple[Path, ...]) -> Path | None:
        if not is_inside(link, self.outputs):
            return None
        target = Path(os.path.realpath(self.top / link))
        if any(target.is_relative_to(folder) or folder.is_relative_to(target) for folder in followed):
            return None
        return target if target.exists() and any(map(target.is_relative_to, self.scratch)) else None

    def _target_of(self, link: str, entry: os.DirEntry[str]) -> str:
        """Returns a link's target. One within the project is made relative, so that it also works after a pull."""
        target = os.readlink(entry)  # noqa: PTH115 - a Path would normalize it
        root = link.partition("/")[0] if is_outside_project(link) else ""
        if Path(target).is_relative_to(place_of(root, self.top)):
            return os.path.relpath(target, place_of(link, self.top).parent)
        return target


def _add_root(root: str, add_entries: Callable[[Scan], None], found: Scan) -> None:
    """Adds HOME or TMP with the time of its newest entry. Its own time changes with each unsaved file."""
    before = len(found.versions)
    add_entries(found)
    times = (version.mtime_ns for version in islice(found.versions.values(), before, None))
    found.versions[root] = Version(FOLDER, 0o755, 0, max(times, default=0), 0, 0)
