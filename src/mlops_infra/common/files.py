"""Writes files on this machine so that no reader sees half of one."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import BinaryIO

__all__ = ["open_atomically", "replace_file", "write_atomically"]


@contextmanager
def open_atomically(path: Path, mode: int = 0o666, *, durable: bool = False) -> Iterator[BinaryIO]:
    """Yields a new file, which takes the place of `path`, even of a symbolic link, if the block succeeds.

    The umask applies to `mode`. A `durable` file reaches the disk first, so that a power cut cannot empty it.
    """
    temporary = path.with_name(f".{path.name}.{os.urandom(4).hex()}")
    try:
        with open(temporary, "xb", opener=lambda name, flags: os.open(name, flags, mode)) as file:
            yield file
            if durable:
                file.flush()
                os.fsync(file.fileno())
        temporary.replace(path)
    except BaseException:
        temporary.unlink(missing_ok=True)
        raise


def write_atomically(path: Path, content: bytes, mode: int = 0o666, *, durable: bool = False) -> None:
    """Writes a whole file with `open_atomically`."""
    with open_atomically(path, mode, durable=durable) as file:
        file.write(content)


def replace_file(path: Path, content: bytes, mode: int = 0o644) -> None:
    """Durably replaces a file that a person may have set up: it keeps its mode, its owner and the links to it.

    It needs Unix.
    """
    try:
        before = path.stat()
    except FileNotFoundError:
        before = None
    with open_atomically(path.resolve(), 0o600, durable=True) as file:
        file.write(content)
        os.fchmod(file.fileno(), before.st_mode & 0o7777 if before else mode)
        if before and os.geteuid() == 0:
            os.fchown(file.fileno(), before.st_uid, before.st_gid)
