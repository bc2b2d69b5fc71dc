"""Reads the stored code and results of a run, and writes them into a folder."""

from __future__ import annotations

import hashlib
import io
import mmap
import os
import posixpath
import tarfile
from collections.abc import Container, Iterable, Mapping
from contextlib import suppress
from pathlib import Path
from tempfile import NamedTemporaryFile
from typing import BinaryIO, cast

from mlops_infra.pod.common.tracking import Tracking
from mlops_infra.pod.common.web import RequestError
from mlops_infra.pod.snapshots.history import Saved
from mlops_infra.pod.snapshots.home import HOME, TMP, is_outside_project, place_of
from mlops_infra.pod.snapshots.packs import (
    Packer,
    PackError,
    Progress,
    TakeLocal,
    checked,
    digest_of,
    in_parallel,
    remove,
    write_entries,
)
from mlops_infra.pod.snapshots.snapshot import (
    FILE,
    LINK,
    LIST_SUFFIX,
    Entry,
    Snapshot,
    Stored,
    collides,
    own_name,
    parents_of,
    stored_name,
)

_ATTEMPTS = 3


def fetch_entries(
    tracking: Tracking,
    entries: Mapping[str, Entry],
    saved: Iterable[Saved],
    top: Path,
    progress: Progress | None = None,
    *,
    take_local: TakeLocal | None = None,
) -> None:
    """Writes entries of these snapshots into a folder. Raises PackError if a pack is damaged or missing.

    After a failure, another call continues with the packs that are not in place yet.
    """
    copies = {pack: copy for copy in saved for pack in copy.snapshot.packs}
    write_entries(
        entries, top, lambda pack: checked(fetch_pack(tracking, pack, copies[pack]), pack), progress, take_local
    )


def fetch_pack(tracking: Tracking, pack: str, copy: Saved) -> bytes:
    """Asks the run's own folder first. The server finds a borrowed pack there even if MLflow has deleted its lender."""
    try:
        return _download_patiently(tracking, f"{copy.packs_folder}/{pack}")
    except PackError:
        if pack not in copy.borrowed:
            raise
    # No listing of that folder has a borrowed pack, so only the lender's can prove that it is missing.
    return _download_patiently(tracking, f"{copy.borrowed[pack]}/{pack}")


def _download_patiently(tracking: Tracking, path: str) -> bytes:
    """Repeats a download. `Tracking` does so only for a few seconds, which one slow attempt can use up."""
    for _ in range(_ATTEMPTS - 1):
        try:
            return _download(tracking, path)
        except RequestError as error:
            if error.is_refusal:
                raise
    return _download(tracking, path)


def restore(
    tracking: Tracking,
    saved: list[Saved],
    top: Path,
    progress: Progress | None = None,
    take_local: TakeLocal | None = None,
    *,
    only_project: bool = False,
) -> dict[str, Stored]:
    """Lays snapshots over the code, the home folder and /tmp. Where they disagree, the first one counts.

    Returns the restored entries, each with the position of its snapshot in `saved`.
    """
    merged: dict[str, Stored] = {}
    for position, copy in enumerate(saved):
        for path, entry in sorted(copy.snapshot.entries.items()):
            is_wanted = not entry.is_partial and not (only_project and is_outside_project(path))
            if is_wanted and path not in merged and not collides(path, entry, merged):
                merged[path] = Stored(position, entry)
        for path in copy.snapshot.deleted:
            if path not in (HOME, TMP) and not any(place_of(parent, top).is_symlink() for parent in parents_of(path)):
                with suppress(NotADirectoryError):
                    remove(place_of(path, top))
    entries = {path: stored.entry for path, stored in merged.items() if not is_outside_project(path)}
    fetch_entries(tracking, entries, saved, top, progress, take_local=take_local)
    for root in (HOME, TMP):
        start = f"{root}/"

        def take_below(path: str, entry: Entry, start: str = start) -> bool:
            return take_local is not None and take_local(start + path, entry)

        if below := {path[len(start) :]: stored.entry for path, stored in merged.items() if path.startswith(start)}:
            fetch_entries(tracking, below, saved, place_of(root, top), progress, take_local=take_below)
    return merged


def fetch_plain_files(tracking: Tracking, artifacts: str, top: Path) -> list[str]:
    """Downloads the results of a run that has each file as an artifact of its own. Returns their paths."""
    remote = f"{artifacts}/outputs"
    names = [own_name(name) for name in tracking.files(remote)]
    in_parallel(lambda name: tracking.download(f"{remote}/{stored_name(name)}", top / name), names)
    return names


def fetch_code(
    tracking: Tracking, code: str, top: Path, cache: Path | None = None, *, only: Container[str] | None = None
) -> None:
    """Writes stored code into a folder. Raises FormatError unless it has the digest that is in its path.

    `cache` is a folder that keeps packs for the next time. With `only`, it may leave out all other files.
    """
    folder, name = posixpath.split(code)
    if not name.endswith(LIST_SUFFIX):
        _fetch_code_archive(tracking, code, top)
        return

    def download(digest: str, suffix: str = "") -> bytes:
        content = checked(_download(tracking, f"{folder}/{digest}{suffix}"), digest)
        if cache:
            _put_into_cache(cache / digest, content)
        return content

    def read_pack(digest: str) -> bytes | memoryview:
        return _from_cache(cache, digest) or download(digest)

    digest = name.removesuffix(LIST_SUFFIX)
    listed = _from_cache(cache, digest) or download(digest, LIST_SUFFIX)
    entries = Snapshot.from_bytes(bytes(listed)).entries
    if only is not None:
        entries = {path: entry for path, entry in entries.items() if path in only}
    write_entries(entries, top, read_pack)


def _fetch_code_archive(tracking: Tracking, code: str, top: Path) -> None:
    """Unpacks code that is stored as one archive: EXPERIMENT/code/DIGEST/code.tar.gz.

    It becomes a list first, which checks its paths. `tarfile` can do that only from Python 3.11.4 on.
    """
    content = checked(_download(tracking, code), code.split("/")[-2])
    packs: dict[str, bytes] = {}
    packer, entries = Packer(packs.__setitem__), {}
    with tarfile.open(fileobj=io.BytesIO(content)) as archive:
        for member in archive:
            mtime_ns = int(member.mtime) * 10**9
            if member.issym():
                entries[member.name] = Entry(LINK, member.mode, mtime_ns, target=member.linkname)
            elif member.isfile():
                entries[member.name] = Entry(FILE, member.mode, mtime_ns)
                packer.add(member.name, cast(BinaryIO, archive.extractfile(member)), member.size)
    packer.flush()
    for path, pieces in packer.pieces.items():
        entries[path] = entries[path]._replace(pieces=pieces)
    snapshot = Snapshot.from_bytes(Snapshot(entries, packer.sizes).to_bytes())
    write_entries(snapshot.entries, top, packs.__getitem__)


def digest_of_file(path: Path) -> str:
    digest = hashlib.sha256()
    with path.open("rb") as file:
        while part := file.read(2**20):
            digest.update(part)
    return digest.hexdigest()


def _download(tracking: Tracking, path: str) -> bytes:
    try:
        return tracking.download(path)
    except RequestError as error:
        # MLflow answers 500 both for a missing object and for a store that is away. A listing tells them apart.
        folder, name = posixpath.split(path)
        if error.status in (404, 500) and name not in tracking.entries(folder):
            raise PackError(name, "is missing") from None
        raise


def _from_cache(cache: Path | None, digest: str) -> memoryview | None:
    """Returns a cached object if it is whole. It is mapped, because reading it would copy a large tree once more."""
    if cache is None:
        return None
    try:
        os.utime(cache / digest)
        with (cache / digest).open("rb") as file:
            content = memoryview(mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ))
    except (OSError, ValueError):
        return None
    return content if digest_of(content) == digest else None


def _put_into_cache(path: Path, content: bytes) -> None:
    with suppress(OSError):
        path.parent.mkdir(exist_ok=True)
        with NamedTemporaryFile(dir=path.parent) as file:
            file.write(content)
            file.flush()
            path.unlink(missing_ok=True)
            os.link(file.name, path)
