"""The working tree as packs, of which only those are sent that the store lacks."""

from __future__ import annotations

import posixpath
import zlib
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from pathlib import Path

from mlops_infra.client.project.tree import Tree
from mlops_infra.client.project.tree_files import Part
from mlops_infra.common.sizes import size_text
from mlops_infra.errors import InfraError
from mlops_infra.pod.common.tracking import DAMAGED_CODE, Tracking, tags_of
from mlops_infra.pod.common.web import RequestError
from mlops_infra.pod.snapshots.packs import SMALL, digest_of, in_parallel, write_entries
from mlops_infra.pod.snapshots.snapshot import FILE, LINK, LIST_SUFFIX, PACK_SIZE, Entry, FormatError, Piece, Snapshot

_TIME = 946684800 * 10**9
"""All files get this time, so that the same content has the same list. A wheel cannot hold files from before 1980."""
_SMALLEST_PACK, _LARGEST_PACK, _PACKS = 2**18, 2**22, 128
"""Small files share packs of about the size that gives so many of them. An edit sends one such pack again."""
_EDITED = (".py", ".sh", ".yaml", ".yml", ".toml", ".cfg", ".ini", ".md")
_RUNS_ASKED = 5
_ANNOUNCED = 16 * 2**20


class Code:
    """A tree as packs and their list. The same files always give the same ones."""

    def __init__(self, tree: Tree) -> None:
        self.tree = tree
        self.files = tree.files
        self._parts: dict[str, list[Part]] = {}
        pieces: dict[str, list[Piece]] = {name: [] for name in tree.files}
        for parts in self._packs():
            pack, start = self.files.digest_of(parts), 0
            self._parts[pack] = parts
            for part in parts:
                pieces[part.name].append(Piece(pack, start, part.size))
                start += part.size
        sizes = {pack: sum(part.size for part in parts) for pack, parts in self._parts.items()}
        self.snapshot = Snapshot({name: self._entry(name, found) for name, found in pieces.items()}, sizes)
        self._list = self.snapshot.to_bytes()
        self.files.save_memory()

    def path_in(self, experiment_id: str) -> str:
        """Returns the path of the list. It has the digest with which a pod checks all of the code."""
        return f"{experiment_id}/code/{digest_of(self._list)}{LIST_SUFFIX}"

    def write_to(self, folder: Path) -> None:
        write_entries(self.snapshot.entries, folder, self._read)

    def store(self, tracking: Tracking, experiment_id: str, say: Callable[[str], None], run_id: str = "") -> None:
        """Uploads the packs that the experiment's latest runs other than `run_id` lack, and then the list."""
        path, missing = self.path_in(experiment_id), dict(self.snapshot.packs)
        if sum(missing.values()) > _SMALLEST_PACK:
            for known in _latest_code(tracking, experiment_id, run_id):
                missing = {pack: size for pack, size in missing.items() if pack not in known.packs}
                if sum(missing.values()) <= SMALL:
                    break
        if (size := sum(missing.values())) > _ANNOUNCED:
            say(f"sending {size_text(size)} of the project's files")
        in_parallel(lambda pack: tracking.upload(f"{posixpath.dirname(path)}/{pack}", self._read(pack)), missing)
        tracking.upload(path, self._list)

    def _packs(self) -> Iterator[list[Part]]:
        """Yields the parts of each pack. In a large tree the files that people edit share none with the others."""
        sizes = {name: self.files.size_of(name) for name in sorted(self.files)}
        if sum(sizes.values()) <= SMALL:
            yield from _packs_of(sizes)
            return
        yield from _packs_of({name: size for name, size in sizes.items() if name.endswith(_EDITED)})
        yield from _packs_of({name: size for name, size in sizes.items() if not name.endswith(_EDITED)})

    def _entry(self, name: str, pieces: list[Piece]) -> Entry:
        if target := self.files.target_of(name):
            return Entry(LINK, 0o777, _TIME, target=target)
        return Entry(FILE, 0o755 if self.files.is_program(name) else 0o644, _TIME, tuple(pieces))

    def _read(self, pack: str) -> bytes:
        content = self.files.read(self._parts[pack])
        if digest_of(content) != pack:
            self.files.forget()
            name = self._parts[pack][0].name
            raise InfraError(f"{name}, or a file beside it, has changed while it was sent", remedy="Try again.")
        return content


def _packs_of(sizes: Mapping[str, int]) -> Iterator[list[Part]]:
    """Yields the packs of these files. A file's name and size decide whether one ends, so an edit changes few."""
    usual = min(max(2 ** (sum(sizes.values()) // _PACKS).bit_length(), _SMALLEST_PACK), _LARGEST_PACK)
    shared: list[Part] = []
    shared_size = 0
    for name, size in sizes.items():
        if size >= usual // 2:
            yield from ([Part(name, start, min(PACK_SIZE, size - start))] for start in range(0, size, PACK_SIZE))
        elif size:
            shared.append(Part(name, 0, size))
            shared_size += size
            if zlib.crc32(name.encode(errors="replace")) % usual < size or shared_size > PACK_SIZE - usual:
                yield shared
                shared, shared_size = [], 0
    if shared:
        yield shared


def _latest_code(tracking: Tracking, experiment_id: str, run_id: str) -> Iterator[Snapshot]:
    """Yields the lists of the latest runs. A listing of all packs would get slower with each run."""
    asked = {"filter": "tags.`mlops.code` like '%'", "order_by": ["start_time DESC"], "max_results": _RUNS_ASKED}
    all_tags = [
        tags_of(run) for run in tracking.post("runs/search", experiment_ids=[experiment_id], **asked).get("runs", ())
    ]
    paths = []
    for tags in all_tags:
        if DAMAGED_CODE in tags:
            break
        if tags.get("mlops.id") != run_id:
            paths.append(tags["mlops.code"])
    for path in dict.fromkeys(paths):
        if path.startswith(f"{experiment_id}/code/") and path.endswith(LIST_SUFFIX):
            # At worst a pack is sent that the store has.
            with suppress(RequestError, FormatError):
                yield Snapshot.from_bytes(tracking.download_once(path))
