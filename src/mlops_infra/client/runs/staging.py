"""The hidden folder into which `pull` downloads. It stays after a fault, so that the next pull continues there."""

from __future__ import annotations

import os
import shutil
import sys
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import BinaryIO

from mlops_infra.client.base.login import home
from mlops_infra.common.sizes import size_text
from mlops_infra.pod.snapshots.packs import SMALL, Progress, digest_of, remove
from mlops_infra.pod.snapshots.snapshot import FILE, Entry, parents_of

_FIRST_REPORT = 2
_REPORTED_EVERY = 10


def staging_name(id_: str) -> str:
    return f".mlops-pull-{id_}"


@contextmanager
def staging(id_: str, folder: Path, say: Callable[[str], None]) -> Iterator[Path]:
    """Yields the place for a run's downloads below a folder, once no other pull of that run is under way."""
    scratch = folder / staging_name(id_)
    staged = scratch / "new"
    lock = home() / "pulled" / f"{id_}.lock"
    lock.parent.mkdir(parents=True, exist_ok=True)
    with lock.open("ab") as file:
        if not _try_to_lock(file):
            say(f"waiting for another `mlops pull {id_}` on this machine")
            while not _try_to_lock(file):
                time.sleep(1)
        if scratch.is_symlink() or any(path.is_symlink() for path in scratch.glob("*")):
            remove(scratch)
        scratch.mkdir(mode=0o700, parents=True, exist_ok=True)
        staged.mkdir(exist_ok=True)
        (scratch / ".gitignore").write_text("*\n", "ascii")
        try:
            yield staged
        except BaseException:
            if any(names for _, _, names in os.walk(staged)):
                say(f"what has been downloaded stays in {scratch}, and the same command continues from there")
            else:
                remove(scratch)
            raise
        remove(scratch)


def _try_to_lock(file: BinaryIO) -> bool:
    try:
        if sys.platform == "win32":
            import msvcrt

            msvcrt.locking(file.fileno(), msvcrt.LK_NBLCK, 1)
        else:
            import fcntl

            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except (BlockingIOError, PermissionError):
        return False
    return True


def prepare(staged: Path, entries: Mapping[str, Entry], folder: Path) -> None:
    """Deletes the downloads that these entries do not need, and starts files that have grown with their local part."""
    files = {name: entry for name, entry in entries.items() if entry.kind == FILE}
    parents = {parent for name in files for parent in parents_of(name)}
    for above, folder_names, file_names in os.walk(staged):
        for path in (Path(above, name) for name in (*folder_names, *file_names)):
            needed = parents if path.is_dir() else files
            if path.is_symlink() or path.relative_to(staged).as_posix() not in needed:
                remove(path)
    for name, entry in files.items():
        if entry.size >= SMALL and not (staged / name).exists() and _begins_alike(folder / name, entry):
            (staged / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copyfile(folder / name, staged / name)


def _begins_alike(path: Path, entry: Entry) -> bool:
    if not path.is_file():
        return False
    with path.open("rb") as file:
        return digest_of(file.read(entry.pieces[0].size)) == entry.pieces[0].pack


def progress_reporter(say: Callable[[str], None]) -> Progress:
    """Returns a function that says now and then how far a download is. A short one stays silent."""
    due = time.monotonic() + _FIRST_REPORT

    def report(done: int, total: int) -> None:
        nonlocal due
        if done < total and time.monotonic() >= due:
            due = time.monotonic() + _REPORTED_EVERY
            say(f"fetched {size_text(done)} of {size_text(total)}")

    return report
