"""The cache directory, and in it the code that dataclasses and Jinja would compile in every run (decision 0020)."""

from __future__ import annotations

import contextlib
import dataclasses
import marshal
import os
import stat
import sys
import zlib
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from mlops_infra import __version__

__all__ = ["COMPILED", "cache_directory", "keeping_compiled_code"]

COMPILED: dict[str, bytes] = {}
"""Compiled code by its source, or by a key that names the source. It contains no values of cluster.yaml."""
_LARGEST = 4_000_000
"""Bytes. A larger cache is mostly from earlier installations, and starts again."""


def cache_directory() -> Path:
    """`~/.cache/mlops-infra`, or below XDG_CACHE_HOME. Raises RuntimeError for a user without a home directory."""
    return Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "mlops-infra"


@contextlib.contextmanager
def keeping_compiled_code() -> Iterator[None]:
    """Reads COMPILED, lets new dataclasses use it, and writes it if it has changed. For the program's own process.

    A cache that is damaged, or cannot be read or written, only costs time.
    """
    with contextlib.suppress(OSError, RuntimeError, EOFError):
        COMPILED.update(_read(_file()))
    before = dict(COMPILED)
    # dataclasses has no option for this. A Python in which it no longer calls `exec` compiles as usual.
    vars(dataclasses)["exec"] = _execute
    try:
        yield
    finally:
        del vars(dataclasses)["exec"]
    if before != COMPILED:
        with contextlib.suppress(OSError, RuntimeError):
            _write(_file())


def _execute(source: Any, *scopes: Any, **named: Any) -> None:
    if isinstance(source, str):
        if source not in COMPILED:
            COMPILED[source] = marshal.dumps(compile(source, "<string>", "exec", dont_inherit=True))
        source = marshal.loads(COMPILED[source])  # noqa: S302 - see _read
    exec(source, *scopes, **named)  # noqa: S102 - on behalf of dataclasses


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
    return dict(marshal.loads(content)) if is_usable else {}  # noqa: S302 - as above


def _write(path: Path) -> None:
    import tempfile  # most runs write nothing

    content = marshal.dumps(COMPILED)
    path.parent.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=path.parent, prefix=".compiled-") as folder:
        staged = Path(folder, path.name)
        staged.touch(0o600)
        staged.write_bytes(_checksum(content) + content)
        staged.replace(path)


def _checksum(content: bytes) -> bytes:
    return zlib.crc32(content).to_bytes(4)
