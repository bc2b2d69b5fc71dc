"""Tells whether a file is still being written."""

from __future__ import annotations

import json
import os
import re
import zipfile
from contextlib import suppress
from pathlib import Path
from typing import BinaryIO

_LOG = re.compile(
    r"\.(log(\.\d+)?|txt|csv|tsv|jsonl|ndjson|out|err|wandb)$|tfevents|(^|[/_.-])(log|logs|stdout|stderr)$",
    re.IGNORECASE,
)
_LARGEST_HEADER = 2**26


def is_log(path: str) -> bool:
    """Whether the name is that of a file that only grows, so that any beginning of it is of use."""
    return bool(_LOG.search(path.rpartition("/")[2]))


def open_for_reading(path: Path) -> BinaryIO:
    # A named pipe may just have taken the file's place.
    return os.fdopen(os.open(path, os.O_RDONLY | os.O_NONBLOCK), "rb")


def lease(file: BinaryIO) -> bool:
    """Keeps writers out until the file is closed, for at most 45 s. Returns False if it has a writer already.

    The process must ignore SIGIO, which the kernel sends when a writer begins to wait.
    """
    import fcntl  # `mlops` reads this module too, and Windows has no fcntl.

    try:
        fcntl.fcntl(file, fcntl.F_SETLEASE, fcntl.F_RDLCK)
    except BlockingIOError:
        return False
    return True


def is_cut_short(path: Path) -> bool:
    """Whether the file's own format says that its end is missing. PyTorch, Keras and NumPy write ZIP archives."""
    with suppress(OSError), open_for_reading(path) as file:
        start = file.read(8)
        if start.startswith(b"PK\x03\x04"):
            return not zipfile.is_zipfile(file)
        if path.suffix == ".safetensors":
            return _lacks_tensors(file, int.from_bytes(start, "little"))
    return False


def _lacks_tensors(file: BinaryIO, header_size: int) -> bool:
    size = os.fstat(file.fileno()).st_size
    if header_size > _LARGEST_HEADER:
        return False  # It has another format than its name says.
    if size < 8 + header_size:
        return True
    with suppress(ValueError, LookupError, TypeError, AttributeError):
        tensors = json.loads(file.read(header_size))
        ends = [tensor["data_offsets"][1] for name, tensor in tensors.items() if name != "__metadata__"]
        return bool(size < 8 + header_size + max(ends))
    return False
