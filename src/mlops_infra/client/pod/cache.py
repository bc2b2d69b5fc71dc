"""The node's cache of one namespace: wheels, installed environments, data sets, and Hugging Face's files."""

from __future__ import annotations

import atexit
import fcntl
import hashlib
import os
import shutil
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from threading import Timer

CACHE = Path("/cache")
VIEWS = "views"
_CHECKED_EVERY = 600
_LOCKED = ("environments", "data")


def _lock(path: Path, how: int) -> int:
    """Locks a file until it is closed, or the process ends."""
    path.parent.mkdir(parents=True, exist_ok=True)
    file = os.open(path, os.O_RDWR | os.O_CREAT, 0o644)
    try:
        fcntl.flock(file, how)
    except OSError:
        os.close(file)
        raise
    return file


@contextmanager
def entry(kind: str, key: str, cache: Path, say: Callable[[str], None]) -> Iterator[Path]:
    """The folder for this key. One pod fills it at a time, and none deletes it while this process runs."""
    name = hashlib.sha256(key.encode()).hexdigest()[:20]
    _lock(cache / "locks" / name, fcntl.LOCK_SH)
    (notice := Timer(5, say, ["waiting while another run on this node fetches the same files"])).start()
    filling = _lock(cache / "locks" / f"{name}.install", fcntl.LOCK_EX)
    notice.cancel()
    try:
        yield cache / kind / name
        (cache / kind / name / "used").touch()
    finally:
        os.close(filling)


def environment_for(
    key: str, install: Callable[[Path], None], cache: Path = CACHE, say: Callable[[str], None] = print
) -> Path:
    with entry("environments", key, cache, say) as environment:
        if not (environment / "used").exists():
            shutil.rmtree(environment, ignore_errors=True)
            install(environment)
            (cache / "checked").unlink(missing_ok=True)
    return environment


def view_of(pod: str, cache: Path = CACHE) -> Path:
    """The folder with a pod's data sets. It is deleted when this process ends, or else by `prune`."""
    _lock(lock := cache / "locks" / pod, fcntl.LOCK_SH)
    atexit.register(lock.unlink, missing_ok=True)
    atexit.register(shutil.rmtree, cache / VIEWS / pod, ignore_errors=True)
    return cache / VIEWS / pod


def prune(limit: int, cache: Path = CACHE) -> None:
    """Shrinks the cache, unless that was done a short time ago."""
    with suppress(FileNotFoundError):
        if time.time() - (cache / "checked").stat().st_mtime < _CHECKED_EVERY:
            return
    (cache / "checked").touch()
    shrink(limit, cache)


def shrink(limit: int, cache: Path = CACHE) -> None:
    """Deletes what was not used for the longest time, until the cache has at most `limit` bytes."""
    for view in cache.glob(f"{VIEWS}/*"):
        # The kubelet may create it before its pod has the lock.
        with suppress(FileNotFoundError):
            if time.time() - view.stat().st_mtime > _CHECKED_EVERY:
                _delete_unused(view, cache)
    if size_of(cache) <= limit:
        return
    # Environments are hard links to uv's files, so they free nothing before these go. uv waits for its other users.
    subprocess.run(["uv", "--quiet", "--no-config", "cache", "clean", "--cache-dir", cache / "uv"], check=False)
    patterns = (
        "environments/*",
        "data/*",
        "huggingface/hub/*--*",
        "huggingface/datasets/*",
        "huggingface/xet/*",
        "torch/*",
    )
    for used, folder in sorted((_last_use(one), one) for pattern in patterns for one in cache.glob(pattern)):
        if folder.parent.name not in _LOCKED and time.time() - used < 86400:
            continue
        if size_of(cache) <= limit:
            return
        _delete_unused(folder, cache)


def _delete_unused(folder: Path, cache: Path) -> None:
    with suppress(BlockingIOError, NotADirectoryError):
        unused = _lock(cache / "locks" / folder.name, fcntl.LOCK_EX | fcntl.LOCK_NB)
        (folder / "used").unlink(missing_ok=True)
        shutil.rmtree(folder, ignore_errors=True)
        os.close(unused)


def size_of(folder: Path) -> int:
    return int(subprocess.run(["du", "-sk", folder], capture_output=True, check=False).stdout.split()[0]) * 1024


def _last_use(folder: Path) -> float:
    with suppress(OSError):
        files = [folder / "used"] if folder.parent.name in _LOCKED else filter(Path.is_file, folder.rglob("*"))
        return max(
            (max(about.st_atime, about.st_mtime) for about in map(Path.stat, files)), default=folder.stat().st_mtime
        )
    # An environment was left half installed. Elsewhere, a download has just renamed its file.
    return 0 if folder.parent.name in _LOCKED else time.time()
