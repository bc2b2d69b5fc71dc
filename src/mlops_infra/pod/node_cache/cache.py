"""The node's cache of one namespace: wheels, installed environments, data sets, and Hugging Face's files."""

from __future__ import annotations

import atexit
import fcntl
import hashlib
import os
import shutil
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from threading import Timer

from mlops_infra.pod.node_cache.cache_contents import VIEWS

CACHE = Path("/cache")


def _lock(path: Path, how: int) -> int:
    """Locks a file until it is closed, or the process ends."""
    path.parent.mkdir(parents=True, exist_ok=True)
    while True:
        file = os.open(path, os.O_RDWR | os.O_CREAT, 0o644)
        try:
            fcntl.flock(file, how)
        except OSError:
            os.close(file)
            raise
        # Otherwise it was pruned as a stale lock while this process waited for it, and protects nothing.
        if os.fstat(file).st_nlink:
            return file
        os.close(file)


@contextmanager
def entry(kind: str, key: str, cache: Path, say: Callable[[str], None]) -> Iterator[Path]:
    """Yields the folder for this key. One pod fills it at a time, and none deletes it while this process runs."""
    name = hashlib.sha256(key.encode()).hexdigest()[:20]
    hold(name, cache)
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
    return environment


def hold(name: str, cache: Path) -> None:
    """Keeps the entry with this name from being pruned while this process runs."""
    _lock(cache / "locks" / name, fcntl.LOCK_SH)


def hold_view(pod: str, cache: Path = CACHE) -> Path:
    """Returns the folder with a pod's data sets, which is not pruned while this process runs."""
    hold(pod, cache)
    return cache / VIEWS / pod


def view_of(pod: str, cache: Path = CACHE) -> Path:
    """Returns the folder with a pod's data sets. It is deleted when this process ends, or else by pruning."""
    view = hold_view(pod, cache)
    atexit.register((cache / "locks" / pod).unlink, missing_ok=True)
    atexit.register(shutil.rmtree, view, ignore_errors=True)
    return view
