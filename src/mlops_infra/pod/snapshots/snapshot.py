"""The stored format of a folder: a list of its entries, and packs that hold the contents of its files.

A pack is an object that is named by the SHA-256 of its content. It holds many small files, or a part of a large one.

    ARTIFACTS/snapshots/RANK-GENERATION.json.gz    a list of a run's copy; generations.py says which ones count
    ARTIFACTS/snapshots/packs-RANK/DIGEST          its packs
    EXPERIMENT/code/DIGEST.json.gz                 the list of a working tree
    EXPERIMENT/code/DIGEST                         its packs
"""

from __future__ import annotations

import gzip
import json
import posixpath
import re
import zlib
from collections.abc import Callable, Collection, Iterator, Mapping
from dataclasses import dataclass, field, replace
from typing import Any, NamedTuple

from mlops_infra.pod.snapshots.home import HOME, TMP

FORMAT = 1
SNAPSHOTS = "snapshots"
"""The folder among a run's artifacts."""
LIST_SUFFIX = ".json.gz"
PACK_SIZE = 16 * 2**20
"""The most bytes in one pack."""
FILE, FOLDER, LINK = "file", "folder", "link"
_DIGEST = re.compile(r"[0-9a-f]{64}")
_LARGEST_LIST, _LONGEST_PATH = 2**29, 8192
_LATER_FIELDS = ("in_place", "began", "leftovers")
"""They are in a second member of the gzip file. Readers of the first member refuse unknown fields there."""
_ELSEWHERE = "project-files"
SHOWN_AS = {HOME: "home-files", TMP: "tmp-files"}
"""The folders into which `mlops pull` puts the files from outside the project."""
_ESCAPES = {code: f"~{code:02X}" for code in (*b"~#%?;\\", *range(1, 32))}


class FormatError(ValueError):
    """A stored list or pack is damaged, or has a format that this release does not know."""


class Piece(NamedTuple):
    """A range of bytes in a pack."""

    pack: str
    start: int
    size: int


class Entry(NamedTuple):
    """A file, folder or link. `is_partial` marks what the program was still writing when it was killed."""

    kind: str
    mode: int
    mtime_ns: int
    pieces: tuple[Piece, ...] = ()
    target: str = ""
    is_partial: bool = False

    @property
    def size(self) -> int:
        return sum(piece.size for piece in self.pieces)


class Stored(NamedTuple):
    """An entry with the rank of the copy whose packs hold its content."""

    rank: int
    entry: Entry


@dataclass(frozen=True)
class Snapshot:
    """The list of a folder at one moment. Paths are relative to the top of the project, or begin with HOME or TMP."""

    entries: dict[str, Entry] = field(default_factory=dict)
    packs: dict[str, int] = field(default_factory=dict)
    """The size of each pack that the entries use."""
    deleted: tuple[str, ...] = ()
    """The paths of the code that the program has deleted."""
    left_out: dict[str, str] = field(default_factory=dict)
    """By path, why it is not kept although it is whole."""
    lost: dict[str, str] = field(default_factory=dict)
    """By path, why it could not be read."""
    folder: str = "."
    """Where the program was started."""
    outputs: str = "."
    """The folder whose content is shown at the top: `outputs` for a run, and the whole project for a notebook."""
    time: float = 0.0
    is_last: bool = False
    """Whether it was taken after the program had ended."""
    in_place: list[str] = field(default_factory=list)
    """The files that the program was changing in place at its end. Only the copies of a distributed run note them."""
    began: dict[str, float] = field(default_factory=dict)
    """When such a copy had begun each path that it has set aside."""
    leftovers: dict[str, list[str]] = field(default_factory=dict)
    """By `NODE/POD`, the first paths that this pod or an earlier one of its rank has left unsaved on its node."""

    def without(self, is_unwanted: Callable[[str, Entry], bool]) -> Snapshot:
        """Returns it without some entries, and without the packs that only those use."""
        entries = {path: entry for path, entry in self.entries.items() if not is_unwanted(path, entry)}
        packs = {piece.pack: self.packs[piece.pack] for entry in entries.values() for piece in entry.pieces}
        return replace(self, entries=entries, packs=packs)

    def to_bytes(self) -> bytes:
        """Returns the stored list. The same snapshot always gives the same bytes."""
        numbers = {pack: number for number, pack in enumerate(sorted(self.packs))}
        entries = {}
        for path, entry in self.entries.items():
            pieces = [(numbers[piece.pack], piece.start, piece.size) for piece in entry.pieces]
            entries[path] = (entry.kind, entry.mode, entry.mtime_ns, pieces, entry.target, entry.is_partial)
        fields = {**vars(self), "format": FORMAT, "entries": entries, "packs": sorted(self.packs.items())}
        later = {name: fields.pop(name) for name in _LATER_FIELDS}
        return _compressed(fields) + (_compressed(later) if any(later.values()) else b"")

    @classmethod
    def from_bytes(cls, content: bytes) -> Snapshot:
        """Reads a list. Raises FormatError, also for a path that would lead out of the folder."""
        try:
            stream = zlib.decompressobj(wbits=31)
            fields = json.loads(stream.decompress(content, _LARGEST_LIST))
            if stream.unused_data:
                later = json.loads(zlib.decompressobj(wbits=31).decompress(stream.unused_data, _LARGEST_LIST))
                fields |= {name: later[name] for name in _LATER_FIELDS if name in later}
            if (found := fields.pop("format")) != FORMAT:
                raise FormatError(f"the list has the format {found}, which needs a newer `mlops`")
            packs = [(str(pack), int(size)) for pack, size in fields.pop("packs")]
            entries = {path: _entry(values, packs) for path, values in fields.pop("entries").items()}
            snapshot = cls(entries=entries, packs=dict(packs), deleted=tuple(fields.pop("deleted")), **fields)
            snapshot._check()
        except FormatError:
            raise
        except (zlib.error, ValueError, TypeError, LookupError, AttributeError, RecursionError, OverflowError) as error:
            raise FormatError(f"the list is damaged ({error})") from None
        return snapshot

    def _check(self) -> None:
        if any(not isinstance(value, type(getattr(Snapshot(), name))) for name, value in vars(self).items()):
            raise ValueError("a field has the wrong type")
        if not all(isinstance(path, str) for paths in self.leftovers.values() for path in paths):
            raise ValueError("a leftover has no path")
        if not all(map(_DIGEST.fullmatch, self.packs)):
            raise ValueError("a pack has no digest as its name")
        for path in (*self.entries, *self.deleted):
            if len(path) > _LONGEST_PATH or "\0" in path or {"", ".", ".."} & set(path.split("/")):
                raise ValueError(f"it has the path {path[:200]!r}")
        for folder in {parent for path in self.entries for parent in parents_of(path)}:
            if folder in self.entries and self.entries[folder].kind != FOLDER:
                raise ValueError(f"{folder!r} has entries, but is not a folder")


def _compressed(fields: Mapping[str, object]) -> bytes:
    return gzip.compress(json.dumps(fields, sort_keys=True, separators=(",", ":")).encode(), 3, mtime=0)


def _entry(values: list[Any], packs: list[tuple[str, int]]) -> Entry:
    kind, mode, mtime_ns, ranges, target, is_partial = values
    if kind not in (FILE, FOLDER, LINK):
        raise ValueError(f"an entry has the kind {kind!r}")
    pieces = []
    for number, start, size in ranges:
        pack, pack_size = packs[number]
        if not 0 <= start <= start + size <= pack_size:
            raise ValueError("a file reaches beyond its pack")
        pieces.append(Piece(pack, int(start), int(size)))
    return Entry(kind, int(mode) & 0o777, int(mtime_ns), tuple(pieces), str(target), bool(is_partial))


def parents_of(path: str) -> Iterator[str]:
    """Yields the folders above a path, the innermost first, and without the top."""
    while path := path.rpartition("/")[0]:
        yield path


def is_inside(path: str, folder: str) -> bool:
    """Whether the path is this folder, or lies below it. The top is `.`."""
    return folder in (".", path) or path.startswith(f"{folder}/")


def is_below(path: str, roots: Collection[str]) -> bool:
    """Whether the path is one of the roots, or lies in one of them."""
    return bool(roots) and (path in roots or any(parent in roots for parent in parents_of(path)))


def stored_name(name: str) -> str:
    """Returns a file's path as an artifact. MLflow refuses or decodes some characters."""
    return name.translate(_ESCAPES)


def own_name(stored: str) -> str:
    """Reverses `stored_name`."""
    return re.sub("|".join(_ESCAPES.values()), lambda found: chr(int(found[0][1:], 16)), stored)


def packs_name(rank: int) -> str:
    return f"packs-{rank}"


def collides(path: str, entry: Entry, others: Mapping[str, Stored]) -> bool:
    """Whether something among `others` has this path, or is no folder although the path leads through it."""
    if path in others and not entry.kind == others[path].entry.kind == FOLDER:
        return True
    return any(parent in others and others[parent].entry.kind != FOLDER for parent in parents_of(path))


def shown(snapshots: Mapping[int, Snapshot]) -> dict[str, Stored]:
    """Returns the results of all copies of a run, by the paths with which `mlops pull` and MLflow show them.

    Where two copies have different files with one path, that of the higher rank is below `rank-N`.
    """
    merged: dict[str, Stored] = {}
    for rank, snapshot in sorted(snapshots.items()):
        for path, entry in _shown_entries(snapshot).items():
            if path in merged and _is_same(merged[path].entry, entry):
                continue
            name = path
            while collides(name, entry, merged):
                name = f"rank-{rank}/{path}" if name == path else f"_{name}"
            merged[name] = Stored(rank, entry)
    return merged


def _is_same(first: Entry, second: Entry) -> bool:
    return (first.kind, first.pieces, first.target) == (second.kind, second.pieces, second.target)


def shown_outside(snapshot: Snapshot) -> dict[str, str]:
    """Returns the folders in which `shown` has the files of HOME and of TMP, if there are any."""
    present = [root for root in SHOWN_AS if root in snapshot.entries]
    return {root: _free_name(SHOWN_AS[root], _names_in_outputs(snapshot)) for root in present}


def _names_in_outputs(snapshot: Snapshot) -> set[str]:
    start = "" if snapshot.outputs == "." else f"{snapshot.outputs}/"
    return {path[len(start) :].partition("/")[0] for path in snapshot.entries if path.startswith(start)}


def _free_name(name: str, taken: Collection[str]) -> str:
    while name in taken:
        name = f"_{name}"
    return name


def _shown_entries(snapshot: Snapshot) -> dict[str, Entry]:
    """Returns the entries with `outputs/` at the top. What was beside it is there too, unless its name is taken."""
    start = f"{snapshot.outputs}/"
    taken = _names_in_outputs(snapshot)
    elsewhere = _free_name(_ELSEWHERE, taken)
    outside = shown_outside(snapshot)
    taken |= {elsewhere, *outside.values()}

    def name_of(path: str) -> str:
        top, slash, rest = path.partition("/")
        if top in outside:
            return outside[top] + slash + rest
        if snapshot.outputs == ".":
            return path
        if is_inside(path, snapshot.outputs):
            return path[len(start) :]
        name = path.removeprefix(f"{snapshot.folder}/")
        if is_inside(path, snapshot.folder) and name.partition("/")[0] not in taken:
            return name
        return f"{elsewhere}/{path}"

    found = {}
    for path, entry in sorted(snapshot.entries.items()):
        if is_inside(snapshot.outputs, path):
            continue
        name = name_of(path)
        target = posixpath.normpath(posixpath.join(posixpath.dirname(path), entry.target))
        if entry.kind == LINK and target in snapshot.entries and not is_inside(snapshot.outputs, target):
            # The link and its target may have moved apart.
            moved = posixpath.relpath(f"/{name_of(target)}", f"/{posixpath.dirname(name)}")
            found[name] = entry._replace(target=moved)
        else:
            found[name] = entry
    return found
