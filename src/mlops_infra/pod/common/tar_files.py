"""Packs and unpacks .tar.gz files with the image's tar. Python's tarfile is slow with many files."""

from __future__ import annotations

import gzip
import hashlib
import os
import subprocess
import tempfile
from collections import deque
from collections.abc import Iterable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path
from typing import IO

_PIECE = 2**21
_MOST_THREADS = 8


def pack_files(archive: Path, top: Path, names: Iterable[str]) -> str:
    """Writes the archive of these files and folders below `top`, in this order. Returns its digest."""
    digest = hashlib.sha256()
    command = ["tar", "-cf", "-", "-C", str(top), "--null", "--files-from=-"]
    with tempfile.TemporaryFile() as listed, archive.open("wb") as file:
        listed.writelines(os.fsencode(name) + b"\0" for name in names)
        listed.seek(0)
        with subprocess.Popen(command, stdin=listed, stdout=subprocess.PIPE) as tar:
            assert tar.stdout
            for piece in _compress(tar.stdout):
                digest.update(piece)
                file.write(piece)
    if tar.returncode:
        raise subprocess.CalledProcessError(tar.returncode, command)
    return digest.hexdigest()


def _compress(stream: IO[bytes]) -> Iterator[bytes]:
    """Yields the pieces of a gzip file. Each is compressed by itself, so that several CPUs can share the work."""
    threads = min(os.cpu_count() or 1, _MOST_THREADS)
    pending: deque[Future[bytes]] = deque()
    with ThreadPoolExecutor(threads) as pool:
        while piece := stream.read(_PIECE):
            pending.append(pool.submit(gzip.compress, piece, compresslevel=1))
            if len(pending) > 2 * threads:
                yield pending.popleft().result()
        for compressed in pending:
            yield compressed.result()


def unpack_files(archive: Path, top: Path) -> None:
    """Raises OSError with the first line that tar has said, as on a full disk."""
    top.mkdir(parents=True, exist_ok=True)
    command = ["tar", "-xzf", str(archive), "-C", str(top), "--no-same-owner"]
    done = subprocess.run(command, capture_output=True, check=False)
    if done.returncode:
        raise OSError(done.stderr.decode(errors="replace").partition("\n")[0])
