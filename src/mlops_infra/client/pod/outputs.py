"""Keeps a folder of the pod in the store."""

from __future__ import annotations

import fcntl
import os
import re
import shutil
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from tempfile import NamedTemporaryFile

from .tracking import Tracking, own_name, stored_name
from .web import RequestError

_SKIPPED = ("__pycache__", ".ipynb_checkpoints", ".venv", ".git")


class Outputs:
    """The process must ignore SIGIO, which the kernel sends when somebody waits for a lease."""

    def __init__(self, tracking: Tracking, remote: str, folder: Path) -> None:
        self._tracking, self._remote, self._folder = tracking, remote, folder
        self._saved: dict[str, tuple[int, ...]] = {}
        self._open: dict[str, int] = {}
        """The size of each file that was open for writing at the last attempt."""
        self._refused: dict[str, str] = {}
        self.broken_off = float("inf")
        """The time at which the program was killed, or has failed."""

    def restore(self, *, is_stored: bool) -> int:
        """Fetches what earlier pods have saved, and returns the number of files. Only later changes are saved."""
        self._folder.mkdir(parents=True, exist_ok=True)
        names = list(map(own_name, self._tracking.files(self._remote))) if is_stored else []
        with ThreadPoolExecutor(4) as pool:
            list(
                pool.map(
                    lambda name: self._tracking.download(f"{self._remote}/{stored_name(name)}", self._folder / name),
                    names,
                )
            )
        self._saved = self._scan()
        return len(names)

    def save(self, *, is_last: bool = False) -> dict[str, str]:
        """Uploads the changes. Returns the files that cannot be stored, each with the reason."""
        present = self._scan()
        self._refused = {}
        changed = [name for name in present if present[name] != self._saved.get(name)]
        with ThreadPoolExecutor(4) as pool:
            is_saved = list(pool.map(lambda name: self._save(name, is_last=is_last), changed))
        # An old checkpoint goes only when its successor is stored, which an open file of its kind may be.
        unfinished = {Path(name).suffix for name in self._open if name in present}
        for name in self._saved.keys() - present.keys() if all(is_saved) else ():
            if not os.path.lexists(self._folder / name) and Path(name).suffix not in unfinished:
                self._tracking.delete(f"{self._remote}/{stored_name(name)}")
                del self._saved[name]
        return self._refused

    def _scan(self) -> dict[str, tuple[int, ...]]:
        found, seen = {}, {self._folder.resolve()}
        for parent, folders, names in os.walk(self._folder, followlinks=True):
            for path in [Path(parent, name) for name in folders]:
                # A link counts if it leads to other files than those that are saved anyway.
                real = Path(os.path.realpath(path))
                is_link = real != Path(os.path.realpath(parent), path.name)
                if path.name in _SKIPPED or (
                    is_link and any(real.is_relative_to(one) or one.is_relative_to(real) for one in seen)
                ):
                    folders.remove(path.name)
                elif is_link:
                    seen.add(real)
            for path in (Path(parent, name) for name in names):
                with suppress(OSError):
                    if path.is_file():
                        found[str(path.relative_to(self._folder))] = _version(path.stat())
        return found

    def _save(self, name: str, *, is_last: bool) -> bool:
        try:
            if self._is_cut_short(name):
                self._tracking.upload(f"{self._remote}/{stored_name(name)}.partial", self._folder / name)
                return False
            # Nobody writes any more, and a full disk would have no room for a copy.
            if is_last:
                self._tracking.upload(f"{self._remote}/{stored_name(name)}", self._folder / name)
                return True
            with NamedTemporaryFile() as copy:
                with (self._folder / name).open("rb") as file:
                    if not self._can_be_copied(name, file.fileno()):
                        return False
                    version = _version(os.fstat(file.fileno()))
                    shutil.copyfileobj(file, copy, 2**20)
                    # A lease holds a writer up for only 45 s.
                    if name not in self._open and version != _version(os.fstat(file.fileno())):
                        return False
                copy.flush()
                self._tracking.upload(f"{self._remote}/{stored_name(name)}", Path(copy.name))
        except (OSError, UnicodeError, RequestError) as error:
            if isinstance(error, RequestError) and error.status != 400:
                raise
            if os.path.lexists(self._folder / name):
                self._refused[name] = str(error)
            return False
        self._saved[name] = version
        return True

    def _is_cut_short(self, name: str) -> bool:
        """Whether the program died just as it wrote a file, which is smaller than its last version or its like."""
        if (about := (self._folder / name).stat()).st_mtime < self.broken_off - 2:
            return False
        saved, form = dict(self._saved), re.sub(r"\d+", "", name)
        like = [name] if name in saved else [one for one in saved if re.sub(r"\d+", "", one) == form]
        return about.st_size < min((saved[one][0] for one in like), default=0)

    def _can_be_copied(self, name: str, file: int) -> bool:
        """Whether nobody writes the file, or it is a log that stays open.

        Half a checkpoint must not replace a whole one.
        The kernel gives a read lease only for a file without writers, and lets new ones wait until it is closed.
        """
        for _ in range(40):
            with suppress(BlockingIOError):
                fcntl.fcntl(file, fcntl.F_SETLEASE, fcntl.F_RDLCK)
                self._open.pop(name, None)
                return True
            time.sleep(0.05)
        size, before = os.fstat(file).st_size, self._open.get(name)
        self._open[name] = size
        return before is not None and size >= before and size > self._saved.get(name, (0,))[0]


def _version(about: os.stat_result) -> tuple[int, ...]:
    return about.st_size, about.st_mtime_ns, about.st_ino
