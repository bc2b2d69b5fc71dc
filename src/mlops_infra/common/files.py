"""Writes files on this machine so that no reader sees half of one."""

from __future__ import annotations

import os
import secrets
from pathlib import Path

__all__ = ["replace_file"]


def replace_file(path: Path, content: bytes, mode: int = 0o644) -> None:
    """Replaces a file atomically. An existing file keeps its mode and owner."""
    try:
        before = path.stat()
    except FileNotFoundError:
        before = None
    # For a symbolic link, replace its target.
    target = path.resolve()
    temporary = target.with_name(f".{target.name}.{secrets.token_hex(4)}")
    descriptor = os.open(temporary, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
    try:
        with os.fdopen(descriptor, "wb") as out:
            out.write(content)
            os.fchmod(out.fileno(), before.st_mode & 0o7777 if before else mode)
            if before and os.geteuid() == 0:
                os.fchown(out.fileno(), before.st_uid, before.st_gid)
            out.flush()
            os.fsync(out.fileno())
        temporary.replace(target)
    except BaseException:
        temporary.unlink(missing_ok=True)
        raise
