"""The files of the working tree. What was computed from one is remembered, so that a large tree is read only once."""

from __future__ import annotations

import hashlib
import json
import os
import stat
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, NamedTuple, TypeVar

from mlops_infra.client.project.windows_files import SHELL_SUFFIXES, for_linux, may_need_mending
from mlops_infra.pod.snapshots.packs import digest_of

_KEPT_IN_MEMORY = 128 * 2**20
"""So many bytes are read only once, so a file that changes meanwhile is sent as it was."""
_WORTH_REMEMBERING = 2**20
_RECENT = 2 * 10**9
"""A file that is younger may change again without getting another time."""
_Value = TypeVar("_Value", str, bool)


class Part(NamedTuple):
    """A range of bytes in a file."""

    name: str
    start: int
    size: int


class Files(Mapping[str, bytes]):
    """The contents of files by their names. A link has that of its target. `memory` is a folder of this machine."""

    def __init__(self, root: Path, statuses: Mapping[str, os.stat_result], memory: Path | None) -> None:
        settled = time.time_ns() - _RECENT  # First, because reading the memory takes time.
        self._root = root
        self._statuses = dict(statuses)
        self._contents: dict[str, bytes] = {}
        self._mended: set[str] = set()
        self._room = _KEPT_IN_MEMORY
        self._known: dict[str, dict[str, Any]] = {}
        """The facts that are stored, by the stamp of a file, or by the digest of the stamps of several."""
        self._used: dict[str, dict[str, Any]] = {}
        self._stamps: dict[str, str] = {}
        """Each changes with its file. There is none for a link, or for a file that is too young for that."""
        self._has_learned = False
        self._memory = None
        if memory and sum(status.st_size for status in statuses.values()) > _WORTH_REMEMBERING:
            self._memory = memory / hashlib.sha256(os.fsencode(root)).hexdigest()[:20]
            with suppress(OSError, ValueError, TypeError, LookupError):
                self._known = dict(json.loads(self._memory.read_bytes())["facts"])
            self._stamps = {
                name: f"{name} {status.st_size} {status.st_mtime_ns} {status.st_ctime_ns} {status.st_ino}"
                for name, status in statuses.items()
                if status.st_ctime_ns <= settled and stat.S_ISREG(status.st_mode)
            }

    def __getitem__(self, name: str) -> bytes:
        if stat.S_ISLNK(self._statuses[name].st_mode):
            return (self._root / name).read_bytes() if (self._root / name).is_file() else b""
        return self.read([Part(name, 0, self.size_of(name))])

    def __contains__(self, name: object) -> bool:
        return name in self._statuses

    def __iter__(self) -> Iterator[str]:
        return iter(self._statuses)

    def __len__(self) -> int:
        return len(self._statuses)

    def leave_out(self, name: str) -> None:
        del self._statuses[name]

    def mend_script(self, name: str) -> None:
        """Lets a script or a file of uv from Windows have the content that a run needs. The file stays as it is."""
        if self.fact_about(name, "windows", self._needs_mending):
            self._contents[name] = for_linux(name, self[name])
            self._mended.add(name)

    def _needs_mending(self, name: str) -> bool:
        if not (stat.S_ISREG(self._statuses[name].st_mode) and may_need_mending(name, self.size_of(name))):
            return False
        content = self[name]
        return for_linux(name, content) != content

    def size_of(self, name: str) -> int:
        """Returns the size at the listing. Only so much is read of a log that grows meanwhile."""
        if name in self._mended:
            return len(self._contents[name])
        status = self._statuses[name]
        return 0 if stat.S_ISLNK(status.st_mode) else status.st_size

    def target_of(self, name: str) -> str:
        """Returns where a link leads, relative to its folder; nothing for a file."""
        if not stat.S_ISLNK(self._statuses[name].st_mode):
            return ""
        return Path(os.path.relpath((self._root / name).resolve(), (self._root / name).parent)).as_posix()

    def is_program(self, name: str) -> bool:
        """Whether it is executable, or should be: neither Windows nor a ZIP file keeps that mode."""
        if self._statuses[name].st_mode & 0o100 or name.endswith(SHELL_SUFFIXES):
            return True
        return self.fact_about(name, "program", self._begins_like_a_program)

    def _begins_like_a_program(self, name: str) -> bool:
        return self._read(Part(name, 0, min(4, self.size_of(name)))).startswith((b"#!", b"\x7fELF"))

    def read(self, parts: Sequence[Part]) -> bytes:
        return b"".join(map(self._read, parts))

    def fact_about(self, name: str, what: str, compute: Callable[[str], _Value]) -> _Value:
        """Returns what `compute` makes of a file's name, without calling it if the file is as it was then."""
        return self._recall(self._stamps.get(name), what, compute, name)

    def digest_of(self, parts: Sequence[Part]) -> str:
        """Returns that of a pack with these bytes, without reading them if their files are as they were."""
        key = None
        if all(part.name in self._stamps for part in parts):
            words = (f"{self._stamps[name]} {start} {size}" for name, start, size in parts)
            key = digest_of("\0".join(words).encode(errors="surrogatepass"))
        return self._recall(key, "digest", lambda wanted: digest_of(self.read(wanted)), parts)

    def _recall(self, key: str | None, what: str, compute: Callable[[Any], _Value], argument: object) -> _Value:
        if key is None:
            return compute(argument)
        facts = self._used.get(key)
        if facts is None:
            facts = self._used[key] = self._known.get(key, {})
        if what not in facts:
            facts[what] = compute(argument)
            self._has_learned = True
        value: _Value = facts[what]
        return value

    def save_memory(self) -> None:
        if self._memory and self._has_learned:
            # Without it the next run only takes longer.
            with suppress(OSError):
                self._memory.parent.mkdir(exist_ok=True)
                self._memory.write_text(json.dumps({"facts": self._used}), "ascii")

    def forget(self) -> None:
        if self._memory:
            self._memory.unlink(missing_ok=True)

    def _read(self, part: Part) -> bytes:
        if part.name not in self._contents:
            size = self.size_of(part.name)
            # A Path for each of many files would delay the run.
            with open(f"{self._root}/{part.name}", "rb") as file:  # noqa: PTH123
                if size > self._room:
                    file.seek(part.start)
                    return file.read(part.size)
                self._contents[part.name] = file.read(size)
                self._room -= size
        return self._contents[part.name][part.start : part.start + part.size]
