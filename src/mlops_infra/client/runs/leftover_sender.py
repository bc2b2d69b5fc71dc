"""Writes the leftovers of an ended pod to standard output, as a tar archive.

`mlops pull --unsaved` sends this source to a pod on their node, so it imports only the standard library of Python 3.10.
The argument is the list of the leftovers, in the ended pod's spool.
"""

from __future__ import annotations

import json
import os
import sys
import tarfile
from contextlib import suppress
from pathlib import Path


def send(listing: Path) -> None:
    """Writes an empty archive if the node keeper has deleted them."""
    import fcntl  # The client imports this module, also on Windows.

    spool = listing.parent
    paths = []
    with suppress(FileNotFoundError):
        # The node keeper deletes no spool that is locked. While it has the lock itself, it is still saving.
        with suppress(BlockingIOError):
            fcntl.flock(os.open(spool, os.O_RDONLY), fcntl.LOCK_SH | fcntl.LOCK_NB)
        paths = json.loads(listing.read_bytes())
    with tarfile.open(fileobj=sys.stdout.buffer, mode="w|", format=tarfile.PAX_FORMAT) as archive:
        for path in paths:
            if os.path.lexists(spool / path):
                archive.add(spool / path, path, filter=lambda member: _unless_unreadable(member, spool, archive))


def _unless_unreadable(member: tarfile.TarInfo, spool: Path, archive: tarfile.TarFile) -> tarfile.TarInfo | None:
    archive.inodes.clear()  # type: ignore[attr-defined]  # So each hard link is sent as a file of its own.
    if member.issym() or os.access(spool / member.name, os.R_OK):
        return member
    sys.stderr.write(f"{member.name!a} cannot be read\n")
    return None


if __name__ == "__main__":
    send(Path(sys.argv[1]))
