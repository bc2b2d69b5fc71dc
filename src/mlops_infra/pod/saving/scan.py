"""Lists the project's folder and the home folder, without caches, environments and what `.mlopsignore` names."""

from __future__ import annotations

import os
import stat
from dataclasses import dataclass, field
from pathlib import Path
from typing import NamedTuple

from mlops_infra.pod.snapshots.home import HOME, is_in_home, is_result_in_home, place_of, with_tilde
from mlops_infra.pod.snapshots.ignore import Ignored
from mlops_infra.pod.snapshots.snapshot import FILE, FOLDER, LINK, is_inside
from mlops_infra.pod.snapshots.spool import pinned_inside

MOST_ENTRIES = 200_000
"""A folder outside `outputs/` with more entries is listed only at the end. Watching it would take a core."""
IGNORED = ".mlopsignore names it"
_HIDDEN = "it is a hidden folder"
_CACHES = frozenset(
    ("__pycache__", ".ipynb_checkpoints", ".venv", ".git", ".cache", ".mypy_cache", ".pytest_cache", ".ruff_cache")
) | {".tox", ".nox", ".pixi", "node_modules", HOME}
_MARKS_OF_ENVIRONMENTS = frozenset(("pyvenv.cfg", "conda-meta"))
"""Not CACHEDIR.TAG: Hugging Face puts that into any `cache_dir`, beside which people save their models."""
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
    """By path, why it was passed over on purpose. Caches and environments are not listed."""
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
    _crowded: set[str] = field(default_factory=set)
    _lists_all: bool = True

    def scan(self, *, lists_all: bool = True) -> Scan:
        """Unless it `lists_all`, it leaves out the folders with more than MOST_ENTRIES."""
        self._lists_all = lists_all
        found = Scan()
        self._add_folder("", found, followed=(self.top,))
        if self.has_home:
            self._add_home(found)
        return found

    def _add_home(self, found: Scan) -> None:
        with pinned_inside(self.top.parent, self.confined_to) as itself, os.scandir(itself) as listing:
            children = [child for child in listing if is_result_in_home(child.name)]
            self._add_children(HOME, children, found, followed=())
        # The folder's own time changes with each hidden file.
        versions = filter(None, (found.versions.get(f"{HOME}/{child.name}") for child in children))
        found.versions[HOME] = Version(FOLDER, 0o755, 0, max((one.mtime_ns for one in versions), default=0), 0, 0)

    def _add_folder(self, folder: str, found: Scan, followed: tuple[Path, ...]) -> bool:
        """Adds what is in a folder. Returns False if the folder is left out."""
        with pinned_inside(place_of(folder, self.top), self.confined_to) as itself, os.scandir(itself) as listing:
            return self._add_children(folder, list(listing), found, followed)

    def _add_children(
        self, folder: str, children: list[os.DirEntry[str]], found: Scan, followed: tuple[Path, ...]
    ) -> bool:
        is_exempt = folder in ("", HOME) or is_inside(folder, self.outputs) or is_inside(self.outputs, folder)
        may_be_crowded = not is_exempt and not self._lists_all
        if folder not in ("", HOME, self.outputs) and any(child.name in _MARKS_OF_ENVIRONMENTS for child in children):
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
        if is_folder and child.name in _CACHES:
            return
        is_exempt = is_inside(path, self.outputs) or is_inside(self.outputs, path)
        if is_folder and not is_exempt and child.name.startswith(_DOWNLOADS):
            return
        if is_folder and child.name.startswith(".") and is_in_home(path):
            found.left_out[path] = _HIDDEN
        elif not is_exempt and self.ignored.matches(with_tilde(path), is_folder=is_folder):
            found.left_out[path] = IGNORED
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
        if Path(target).is_relative_to(self.top.parent if is_in_home(link) else self.top):
            return os.path.relpath(target, place_of(link, self.top).parent)
        return target
