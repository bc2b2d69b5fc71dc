"""Removes files from all snapshots of some runs, and deletes the packs that only those files have needed."""

import gzip
import hashlib
import zlib
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace

from mlops_infra.addons.ml.programs.server.bucket import Object
from mlops_infra.addons.ml.programs.server.run_files import Workspace
from mlops_infra.addons.ml.programs.server.unused import read_list
from mlops_infra.common.text import some_of
from mlops_infra.pod.common.removal import IS_NEEDED, Answer
from mlops_infra.pod.snapshots.generations import all_parts
from mlops_infra.pod.snapshots.home import with_tilde
from mlops_infra.pod.snapshots.snapshot import FOLDER, SNAPSHOTS, FormatError, Snapshot, is_inside, own_name, shown

_MOST_NAMES = 20


def remove(workspace: Workspace, folders: Sequence[str], paths: Sequence[str], version: str) -> Answer:
    """Answers `ask_to_remove`. Raises if the store fails, and FormatError."""
    if any(map(workspace.is_in_use, folders)):
        return Answer(problem=IS_NEEDED)
    own = tuple(f"{folder}/" for folder in folders)
    late = [folder for folder in workspace.runs if folder.startswith(own)]
    folders = [*folders, *late]
    removal = _Removal(workspace, paths)
    for folder in folders:
        removal.add(folder)
    if missing := [path for path in paths if path not in removal.matched]:
        return Answer(problem=f"no snapshot has {some_of(missing)}")
    planned = removal.plan(folders)
    if not version:
        return planned
    if version != planned.version:
        return Answer(problem="the files have changed since they were shown")
    return replace(planned, freed_bytes=removal.apply())


class _Removal:
    """The removal of some paths, as `mlops pull` names them, or of all files."""

    def __init__(self, workspace: Workspace, paths: Sequence[str]) -> None:
        self.matched: set[str] = set()
        self._workspace = workspace
        self._bucket = workspace.bucket
        self._paths = paths
        self._sizes: dict[tuple[str, str], int] = {}
        """The size of each file that goes, by its run and its name."""
        self._deleted: list[Object] = []
        self._rewritten: dict[Object, bytes] = {}
        self._packs: set[str] = set()
        self._kept_packs: set[str] = set()

    def add(self, folder: str) -> None:
        # A run without snapshots has each file as an object of its own.
        for item in self._bucket.starting_with(f"{folder}/outputs/"):
            name = own_name(item.path.removeprefix(f"{folder}/outputs/"))
            if self._match(name, f"outputs/{name}"):
                self._sizes[folder, name] = item.size
                self._deleted.append(item)
        run = self._workspace.runs[folder]
        if self._paths:
            for item, snapshot, going in self._select(folder):
                self._shorten(folder, item, snapshot, going)
            return
        # This is also the way to get rid of a damaged list.
        with suppress(FormatError):
            self._select(folder)
        with suppress(FormatError):
            self._packs.update(*(paths.values() for paths in self._workspace.borrowed_by(folder).values()))
        self._packs.update(item.path for item in self._bucket.starting_with(f"{folder}/{SNAPSHOTS}/packs-"))
        self._deleted += (*run.lists, *run.borrowed.values())

    def plan(self, folders: Sequence[str]) -> Answer:
        packs = (self._packs - self._kept_packs) & self._workspace.packs.keys()
        freed = sum(item.size for item in self._workspace.unneeded(packs, without=folders))
        largest = Counter[str]()
        for (_, name), size in self._sizes.items():
            top = next((path for path in self._paths if is_inside(name, path)), name.partition("/")[0])
            largest[name if name == top else f"{top}/"] += size
        objects = sorted((item.path, item.etag) for item in (*self._deleted, *self._rewritten))
        return Answer(
            files=len(self._sizes),
            names=[name for name, _ in largest.most_common(_MOST_NAMES)],
            freed_bytes=freed + sum(item.size for item in self._deleted),
            shared_bytes=sum(self._workspace.packs[path].size for path in packs) - freed,
            version=hashlib.sha256(repr(objects).encode()).hexdigest(),
        )

    def apply(self) -> int:
        """Returns the freed bytes. The lists come first, so that none ever names a pack that is gone."""
        for item, content in self._rewritten.items():
            self._bucket.write(item.path, content)
        self._bucket.delete([item.path for item in self._deleted])
        return self._workspace.delete_unneeded(self._packs) + sum(item.size for item in self._deleted)

    def _match(self, name: str, written_as: str) -> bool:
        """Returns whether an entry goes, and notes the paths that name it."""
        found = [path for path in self._paths if is_inside(name, path)]
        # `pull` shows outputs/ and the home folder elsewhere, but also takes the path that the program has used.
        moved = [path for path in self._paths if is_inside(path, "outputs") or path.startswith("~/")]
        found += (path for path in moved if is_inside(with_tilde(written_as), path))
        self.matched.update(found)
        return bool(found) or not self._paths

    def _select(self, folder: str) -> list[tuple[Object, Snapshot, set[str]]]:
        """Counts the files that go. Returns each list of a run with those of its own paths that go."""
        run = self._workspace.runs[folder]
        if len(set(run.lists.values())) < len(run.lists):
            raise FormatError(f"{folder}: the name of a list has a leading zero")
        snapshots = {key: read_list(self._bucket, item.path) for item, key in run.lists.items()}
        groups = [list(parts.by_rank.items()) for parts in all_parts(run.names)]
        groups += [[key] for key in snapshots.keys() - {key for group in groups for key in group}]
        going = {key: set[str]() for key in snapshots}
        for group in groups:
            generations = dict(group)
            for rank, path, name in _shown_names({key[0]: snapshots[key] for key in group}):
                if self._match(name, path):
                    going[rank, generations[rank]].add(path)
                    entry = snapshots[rank, generations[rank]].entries[path]
                    if entry.kind != FOLDER:
                        self._sizes.setdefault((folder, name), entry.size)
        return [(item, snapshots[key], going[key]) for item, key in run.lists.items()]

    def _shorten(self, folder: str, item: Object, snapshot: Snapshot, going: set[str]) -> None:
        rank, _ = self._workspace.runs[folder].lists[item]
        entries = {path: entry for path, entry in snapshot.entries.items() if path not in going}
        packs = {piece.pack: snapshot.packs[piece.pack] for entry in entries.values() for piece in entry.pieces}
        self._kept_packs |= self._workspace.paths_of(folder, rank, packs)
        if going:
            self._packs |= self._workspace.paths_of(folder, rank, snapshot.packs.keys() - packs.keys())
            # A full store takes an object only in place of one that is at least as large.
            content = replace(snapshot, entries=entries, packs=packs).to_bytes()
            self._rewritten[item] = min(content, _compressed_harder(content), key=len)
            Snapshot.from_bytes(self._rewritten[item])  # It replaces the only copy.


def _compressed_harder(content: bytes) -> bytes:
    """A list may have a second member of gzip, which has to stay apart."""
    first = zlib.decompressobj(wbits=31)
    text = first.decompress(content)
    return gzip.compress(text, 9, mtime=0) + first.unused_data


def _shown_names(snapshots: Mapping[int, Snapshot]) -> Iterator[tuple[int, str, str]]:
    """Yields the rank, the path and the shown name of each entry. Equal files of several copies have one name."""
    paths = {rank: list(snapshot.entries) for rank, snapshot in snapshots.items()}
    numbered = {}
    for rank, snapshot in snapshots.items():
        # `shown` passes the times on and ignores them, so they can tell where an entry has come from.
        entries = {path: snapshot.entries[path]._replace(mtime_ns=number) for number, path in enumerate(paths[rank])}
        numbered[rank] = replace(snapshot, entries=entries)
    together = {(rank, entry.mtime_ns): name for name, (rank, entry) in shown(numbered).items()}
    for rank, snapshot in numbered.items():
        for name, (_, entry) in shown({rank: snapshot}).items():
            yield rank, paths[rank][entry.mtime_ns], together.get((rank, entry.mtime_ns), name)
