"""Turns files into packs, and packs into files again."""

from __future__ import annotations

import hashlib
import os
import shutil
import stat
from collections import defaultdict
from collections.abc import Callable, Iterable, Mapping
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from threading import Lock
from typing import BinaryIO, NamedTuple, TypeVar

from mlops_infra.pod.snapshots.snapshot import FILE, FOLDER, LINK, PACK_SIZE, Entry, FormatError, Piece, parents_of

CONNECTIONS = 4
SMALL = 2**20
"""Smaller files share a pack, because each request costs as much as a MiB."""
Progress = Callable[[int, int], None]
"""Gets the bytes that are done, and those in all. It is called from several threads, but by one at a time."""
TakeLocal = Callable[[str, Entry], bool]
"""Gets the path and the entry of a file, and returns whether it has put that file in place."""
_Item = TypeVar("_Item")


class PackError(FormatError):
    """A stored object is missing, or is not what its digest says."""

    def __init__(self, pack: str, what: str) -> None:
        super().__init__(f"the stored object {pack[:12]}… {what}")
        self.pack = pack


def digest_of(content: bytes | memoryview) -> str:
    return hashlib.sha256(content).hexdigest()


def checked(content: bytes, digest: str) -> bytes:
    """Returns the content. Raises PackError if it has another digest."""
    if digest_of(content) != digest:
        raise PackError(digest, "has been changed")
    return content


def in_parallel(work: Callable[[_Item], object], items: Iterable[_Item]) -> None:
    """Does the work for each item, with a few connections. After a failure no further item is begun."""
    pool = ThreadPoolExecutor(CONNECTIONS)
    try:
        for _ in pool.map(work, items):
            pass
    finally:
        pool.shutdown(cancel_futures=True)


class Packer:
    """Reads files into packs, and hands each one to `keep` with its digest."""

    def __init__(self, keep: Callable[[str, bytes], None]) -> None:
        self.pieces: dict[str, tuple[Piece, ...]] = {}
        """Where each file is. A small one is listed when its pack is full, or after `flush`."""
        self.sizes: dict[str, int] = {}
        """The size of each pack."""
        self._keep = keep
        self._waiting: dict[str, bytes] = {}
        self._waiting_size = 0

    def add(self, path: str, file: BinaryIO, size: int) -> None:
        """Adds the first bytes of a file. Raises EOFError if it has fewer."""
        if size >= SMALL:
            lengths = (min(PACK_SIZE, size - start) for start in range(0, size, PACK_SIZE))
            self.pieces[path] = tuple(Piece(self._pack(_read(file, length)), 0, length) for length in lengths)
        elif size:
            if self._waiting_size + size > PACK_SIZE:
                self.flush()
            self._waiting[path] = _read(file, size)
            self._waiting_size += size
        else:
            self.pieces[path] = ()

    def flush(self) -> None:
        if not self._waiting:
            return
        pack, start = self._pack(b"".join(self._waiting.values())), 0
        for path, content in self._waiting.items():
            self.pieces[path] = (Piece(pack, start, len(content)),)
            start += len(content)
        self._waiting, self._waiting_size = {}, 0

    def _pack(self, content: bytes) -> str:
        digest = digest_of(content)
        if digest not in self.sizes:
            self._keep(digest, content)
            self.sizes[digest] = len(content)
        return digest


def _read(file: BinaryIO, size: int) -> bytes:
    content = file.read(size)
    if len(content) != size:
        raise EOFError
    return content


def remove(path: Path) -> None:
    """Removes whatever has this path, without following a link."""
    if path.is_dir() and not path.is_symlink():
        shutil.rmtree(path)
    else:
        path.unlink(missing_ok=True)


class _Place(NamedTuple):
    """Where in which file a piece belongs."""

    file: str
    offset: int
    piece: Piece


def write_entries(
    entries: Mapping[str, Entry],
    top: Path,
    read_pack: Callable[[str], bytes | memoryview],
    progress: Progress | None = None,
    take_local: TakeLocal | None = None,
) -> None:
    """Writes entries into a folder, with their times and modes, in place of whatever has their paths.

    `read_pack` has to check the digest. It is not asked for a pack whose whole content is in place already.
    """
    present = _make_folders(entries, top)
    places = defaultdict(list)
    for path, entry in entries.items():
        if entry.kind == FILE and take_local and take_local(path, entry):
            continue
        if entry.kind != FOLDER and path.rpartition("/")[0] in present:
            _make_way(top / path, entry)
        if entry.kind == FILE and not entry.pieces:
            (top / path).touch()
        offset = 0
        for piece in entry.pieces:
            places[piece.pack].append(_Place(f"{top}/{path}", offset, piece))
            offset += piece.size
    sizes = {pack: sum(place.piece.size for place in places[pack]) for pack in places}
    total = sum(sizes.values())
    done = 0
    counting = Lock()
    begun = {place.file for pack in places for place in places[pack] if present and os.path.lexists(place.file)}

    def fill(pack: str) -> None:
        nonlocal done
        is_begun = all(place.file in begun for place in places[pack])
        if not (is_begun and _is_in_place(pack, places[pack])):
            _spread(memoryview(read_pack(pack)), places[pack])
        with counting:
            done += sizes[pack]
            if progress:
                progress(done, total)

    in_parallel(fill, places)
    # A folder comes after its entries, which would change its time, and may need its mode.
    for path in sorted(entries, reverse=True):
        if entries[path].kind == LINK:
            (top / path).symlink_to(entries[path].target)
        set_time_and_mode(f"{top}/{path}", entries[path])  # A Path for each of many files would delay the run.


def _make_folders(entries: Mapping[str, Entry], top: Path) -> set[str]:
    """Makes the folders that the entries need, and returns those that may have content already."""
    folders = {parent for path in entries for parent in parents_of(path)}
    folders |= {path for path, entry in entries.items() if entry.kind == FOLDER}
    top.mkdir(parents=True, exist_ok=True)
    present = {""} if any(top.iterdir()) else set()
    for folder in sorted(folders):
        if (top / folder).is_dir() and not (top / folder).is_symlink():
            present.add(folder)
        else:
            remove(top / folder)
            (top / folder).mkdir()
    return present


def _make_way(path: Path, entry: Entry) -> None:
    """Removes what has an entry's path, unless it is a file that may hold a part of the entry's content."""
    try:
        found = path.lstat()
    except FileNotFoundError:
        return
    is_plain = stat.S_ISREG(found.st_mode) and found.st_nlink == 1 and os.access(path, os.R_OK | os.W_OK)
    if not (is_plain and 0 < found.st_size <= entry.size):
        remove(path)


def _is_in_place(pack: str, places: list[_Place]) -> bool:
    """Whether the files hold a pack's content already. That cannot be told if they use only a part of it."""
    parts: dict[Piece, bytes] = {}
    for place in places:
        with Path(place.file).open("rb") as file:
            file.seek(place.offset)
            part = file.read(place.piece.size)
        if len(part) != place.piece.size or parts.setdefault(place.piece, part) != part:
            return False
    return digest_of(b"".join(parts[piece] for piece in sorted(parts))) == pack


def _spread(content: memoryview, places: list[_Place]) -> None:
    for path, offset, piece in places:
        with os.fdopen(os.open(path, os.O_WRONLY | os.O_CREAT, 0o600), "wb") as file:
            file.seek(offset)
            file.write(content[piece.start : piece.start + piece.size])


def set_time_and_mode(path: str | Path, entry: Entry) -> None:
    times = (entry.mtime_ns, entry.mtime_ns)
    if entry.kind != LINK:
        os.chmod(path, entry.mode)  # noqa: PTH101
        os.utime(path, ns=times)
    elif os.utime in os.supports_follow_symlinks:
        os.utime(path, ns=times, follow_symlinks=False)
