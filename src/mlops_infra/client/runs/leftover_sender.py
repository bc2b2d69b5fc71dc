"""Lists the leftovers of an ended pod, or writes some of them to standard output as a tar archive.

`mlops pull --unsaved` sends this source to a pod on their node, so it imports only the standard library of Python 3.10.
The last argument is the list of the leftovers, in the ended pod's spool. Before it, each `FIRST-LAST` asks for the
files at these positions of the listing. Without any, it prints that listing as JSON.
"""

from __future__ import annotations

import json
import os
import stat
import sys
import tarfile
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

_NAMED = 10


def main(ranges: list[str], listing: Path) -> None:
    """Finds no files if the node keeper has deleted them."""
    import fcntl  # The client imports this module, also on Windows.

    spool = listing.parent
    paths = []
    with suppress(FileNotFoundError):
        # The node keeper deletes no spool that is locked. While it has the lock itself, it is still saving.
        with suppress(BlockingIOError):
            fcntl.flock(os.open(spool, os.O_RDONLY), fcntl.LOCK_SH | fcntl.LOCK_NB)
        paths = json.loads(listing.read_bytes())
    files = sorted({file for path in paths for file in _files_at(spool, path)})
    if not ranges:
        _name_deleted(listing.with_suffix(".deleted"))
        json.dump(files, sys.stdout)
        return
    with tarfile.open(fileobj=sys.stdout.buffer, mode="w|", format=tarfile.PAX_FORMAT) as archive:
        for positions in ranges:
            first, last = map(int, positions.split("-"))
            for path, _, _ in files[first : last + 1]:
                archive.inodes.clear()  # type: ignore[attr-defined]  # So each hard link is sent as a file of its own.
                archive.add(spool / path, path)


def _name_deleted(listing: Path) -> None:
    with suppress(FileNotFoundError):
        paths = json.loads(listing.read_bytes())
        more = f" and {len(paths) - _NAMED} more" if paths[_NAMED:] else ""
        sys.stderr.write(
            f"the node has needed the room, and has deleted {', '.join(map(ascii, paths[:_NAMED]))}{more}\n"
        )


def _files_at(spool: Path, path: str) -> Iterator[tuple[str, int, float]]:
    """Yields the path, size and time of each file and link at or below a path."""
    if not os.path.lexists(spool / path):
        return
    status = (spool / path).lstat()
    if stat.S_ISLNK(status.st_mode):
        yield path, 0, status.st_mtime
    elif not os.access(spool / path, os.R_OK):
        sys.stderr.write(f"{path!a} cannot be read\n")
    elif stat.S_ISREG(status.st_mode):
        yield path, status.st_size, status.st_mtime
    elif stat.S_ISDIR(status.st_mode):
        for inner in (spool / path).iterdir():
            yield from _files_at(spool, f"{path}/{inner.name}")


if __name__ == "__main__":
    main(sys.argv[1:-1], Path(sys.argv[-1]))
