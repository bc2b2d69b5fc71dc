"""The cache directory, and in it the templates that would be compiled in every run.

Caching the code of `dataclasses` too would save 0.2 s, but needs a patch of the standard library. A process in the
background would keep secrets and connections after the command.
"""

from __future__ import annotations

import contextlib
import marshal
import os
import stat
import sys
import zlib
from collections.abc import Iterator
from pathlib import Path

from mlops_infra import __version__
from mlops_infra.common.files import write_atomically

__all__ = ["COMPILED", "cache_directory", "keeping_compiled_code"]

COMPILED: dict[str, bytes] = {}
"""Jinja's code by a key that names the template, and parsed YAML by its text. It contains no values of cluster.yaml."""
_LARGEST = 4_000_000
"""Bytes. A larger cache is mostly from earlier installations, and starts again."""


def cache_directory() -> Path:
    """`~/.cache/mlops-infra`, or below XDG_CACHE_HOME. Raises RuntimeError for a user without a home directory."""
    return Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "mlops-infra"


@contextlib.contextmanager
def keeping_compiled_code() -> Iterator[None]:
    """Reads COMPILED, and writes it if it has changed. For the program's own process.

    A cache that is damaged, or cannot be read or written, only costs time.
    """
    with contextlib.suppress(OSError, RuntimeError, EOFError):
        COMPILED.update(_read(_file()))
    before = dict(COMPILED)
    yield
    if before != COMPILED:
        with contextlib.suppress(OSError, RuntimeError):
            _write(_file())


def _file() -> Path:
    return cache_directory() / f"compiled-{__version__}-{sys.implementation.name}-{sys.hexversion:x}-{os.geteuid()}"


def _read(path: Path) -> dict[str, bytes]:
    with path.open("rb") as file:
        about = os.fstat(file.fileno())
        # This code will run, and under sudo the directory may be another user's.
        if about.st_uid != os.geteuid() or about.st_mode & (stat.S_IWGRP | stat.S_IWOTH):
            return {}
        checksum, content = file.read(4), file.read()
    is_usable = len(content) < _LARGEST and checksum == _checksum(content)
    return dict(marshal.loads(content)) if is_usable else {}  # noqa: S302 - its owner and mode are checked


def _write(path: Path) -> None:
    content = marshal.dumps(COMPILED)
    path.parent.mkdir(parents=True, exist_ok=True)
    write_atomically(path, _checksum(content) + content, 0o600)


def _checksum(content: bytes) -> bytes:
    return zlib.crc32(content).to_bytes(4)
