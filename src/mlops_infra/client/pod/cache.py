"""The node's cache of one namespace: wheels, installed environments, and Hugging Face's files."""

from __future__ import annotations

import fcntl
import hashlib
import os
import shutil
import subprocess
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

CACHE = Path("/cache")
_CHECKED_EVERY = 600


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


def environment_for(key: str, install: Callable[[Path], None], cache: Path = CACHE) -> Path:
    """The environment with this key. One pod installs it, and none deletes it while this process runs."""
    name = hashlib.sha256(key.encode()).hexdigest()[:20]
    environment = cache / "environments" / name
    _lock(cache / "locks" / name, fcntl.LOCK_SH)
    installing = _lock(cache / "locks" / f"{name}.install", fcntl.LOCK_EX)
    try:
        if not (environment / "used").exists():
            shutil.rmtree(environment, ignore_errors=True)
            install(environment)
            (cache / "checked").unlink(missing_ok=True)
        (environment / "used").touch()
    finally:
        os.close(installing)
    return environment


def prune(limit: int, cache: Path = CACHE) -> None:
    """Deletes what was not used for the longest time, until the cache has at most `limit` bytes."""
    with suppress(FileNotFoundError):
        if time.time() - (cache / "checked").stat().st_mtime < _CHECKED_EVERY:
            return
    (cache / "checked").touch()
    if _size(cache) <= limit:
        return
    # Environments are hard links to uv's files, so they free nothing before these go. uv waits for its other users.
    subprocess.run(["uv", "--quiet", "--no-config", "cache", "clean", "--cache-dir", cache / "uv"], check=False)
    patterns = ("environments/*", "huggingface/hub/*--*", "huggingface/datasets/*", "huggingface/xet/*", "torch/*")
    for used, folder in sorted((_last_use(one), one) for pattern in patterns for one in cache.glob(pattern)):
        # Only environments have a lock.
        if folder.parent.name != "environments" and time.time() - used < 86400:
            continue
        if _size(cache) <= limit:
            return
        with suppress(BlockingIOError, NotADirectoryError):
            unused = _lock(cache / "locks" / folder.name, fcntl.LOCK_EX | fcntl.LOCK_NB)
            (folder / "used").unlink(missing_ok=True)
            shutil.rmtree(folder, ignore_errors=True)
            os.close(unused)


def _size(folder: Path) -> int:
    return int(subprocess.run(["du", "-sk", folder], capture_output=True, check=False).stdout.split()[0]) * 1024


def _last_use(folder: Path) -> float:
    with suppress(OSError):
        files = [folder / "used"] if folder.parent.name == "environments" else filter(Path.is_file, folder.rglob("*"))
        return max(
            (max(about.st_atime, about.st_mtime) for about in map(Path.stat, files)), default=folder.stat().st_mtime
        )
    # An environment was left half installed. Elsewhere, a download has just renamed its file.
    return 0 if folder.parent.name == "environments" else time.time()
