"""Copies a database of SQLite while a program uses it."""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from mlops_infra.common.waiting import attempts
from mlops_infra.pod.snapshots.files import open_for_reading

JOURNALS = ("-wal", "-journal", "-shm")
"""What SQLite appends to a database's name for the files that belong to it."""
_HEADER = b"SQLite format 3\0"
_LONGEST_BACKUP = 120
_BACKUP = """
import sqlite3, sys
source = sqlite3.connect(sys.argv[1], uri=True, timeout=2)
copy = sqlite3.connect(sys.argv[2])
copy.execute("PRAGMA synchronous = OFF")
# Without a write-ahead log a reader blocks the program, so it reads in short steps.
pages = -1 if source.execute("PRAGMA journal_mode").fetchone()[0] == "wal" else 16384
source.backup(copy, pages=pages)
copy.close()
"""


def database_of(path: str) -> str:
    """Returns the path of the database whose journal has this name; nothing for other names."""
    return next((path.removesuffix(ending) for ending in JOURNALS if path.endswith(ending)), "")


def is_database(path: Path) -> bool:
    with suppress(OSError), open_for_reading(path) as file:
        return file.read(len(_HEADER)) == _HEADER
    return False


def back_up(database: Path, copy: Path, give_way: Callable[[], None]) -> bool:
    """Writes a consistent copy that needs no journal. Returns False if the database is locked or too busy.

    That takes a process of its own: SQLite would lose its locks whenever another thread here closes the file.
    `give_way` may raise to end it.
    """
    command = [sys.executable, "-I", "-S", "-c", _BACKUP, f"{database.as_uri()}?mode=ro", str(copy)]
    with subprocess.Popen(command, stderr=subprocess.DEVNULL) as process:
        try:
            for _ in attempts(_LONGEST_BACKUP, 0.02):
                if process.poll() is not None:
                    break
                give_way()
        finally:
            process.kill()
    return process.returncode == 0
