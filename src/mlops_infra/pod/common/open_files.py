"""How the processes of the program's container have opened their files. Only that container can see them."""

from __future__ import annotations

import os
import re
from enum import Enum, auto

END_OF_LISTING = "end"
LISTING = (
    "for process in $processes; do "
    """grep -ahsE ' rw-s |^(flags|ino):' "$process/maps" "$process"/fdinfo/*; """
    f"done; echo {END_OF_LISTING}"
)
"""The shell's commands that print them, in /proc. In an image without grep they print only the last line."""


class Access(Enum):
    UPDATING = auto()
    """It is open for reading and writing."""
    APPENDING = auto()
    MAPPED = auto()


def accesses_in(listing: str) -> dict[int, Access]:
    """Returns by inode the files that may be changed in place."""
    found = {}
    for octal, inode in re.findall(r"(?m)^flags:\s*([0-7]+)\nino:\s*(\d+)$", listing):
        flags = int(octal, 8)
        if flags & os.O_APPEND:
            found[int(inode)] = Access.APPENDING
        elif flags & os.O_RDWR:
            found.setdefault(int(inode), Access.UPDATING)
    for inode in re.findall(r"(?m)^\S+ rw-s \S+ \S+ (\d+) ", listing):
        found[int(inode)] = Access.MAPPED
    return found
