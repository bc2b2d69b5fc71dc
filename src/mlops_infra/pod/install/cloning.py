"""Gives each run an environment of its own: a copy of a cached one, with links in place of the large libraries.

Those are most of its bytes. The program's container has the cached environments read-only, so it can replace such a
link, and cannot write through it. A hard link would not do: its owner can make the file writable.
"""

from __future__ import annotations

import os
import shutil
import stat
from collections.abc import Container
from contextlib import suppress
from itertools import product
from pathlib import Path

from mlops_infra.common.files import write_atomically

_LARGE = 2**18
_MACHINE_CODE = (b"\x7fELF", b"!<ar")
_OF_THE_CACHE = ("used", ".lock")


def clone(original: Path, own: Path, linked: Container[str] = (), *, seen_at: Path | None = None) -> None:
    """Creates `own`. `linked` packages are not copied.

    Scripts and links that name the original name `own` instead, or `seen_at` if it will be moved there.
    """
    # Paths as texts: an environment has tens of thousands of files.
    top, new_top = str(original), str(own)
    named = str(seen_at or own)
    own.mkdir(parents=True)
    pending = [""]
    while pending:
        folder = pending.pop()
        with os.scandir(top + folder) as entries:
            for entry in entries:
                path = f"{folder}/{entry.name}"
                if entry.is_symlink():
                    os.symlink(os.readlink(entry).replace(top, named), new_top + path)  # noqa: PTH115, PTH211
                elif entry.name in linked and folder.endswith("/site-packages"):
                    Path(new_top + path).symlink_to(top + path)
                elif entry.is_dir():
                    os.mkdir(new_top + path)  # noqa: PTH102
                    pending.append(path)
                elif folder or entry.name not in _OF_THE_CACHE:
                    _add_file(top, new_top, path, named)


def _add_file(top: str, new_top: str, path: str, named: str) -> None:
    with open(top + path, "rb", buffering=0) as file:  # noqa: PTH123
        status, start = os.fstat(file.fileno()), file.read(_LARGE)
        is_large = status.st_size > len(start)
        # Python finds its environment by the real path of its program.
        if is_large and start.startswith(_MACHINE_CODE) and not path.startswith("/bin/python"):
            os.symlink(top + path, new_top + path)  # noqa: PTH211
            return
        if not is_large and b"\0" not in start:
            start = start.replace(os.fsencode(top), os.fsencode(named))
        descriptor = os.open(new_top + path, os.O_WRONLY | os.O_CREAT, status.st_mode & 0o777 | stat.S_IWUSR)
        with os.fdopen(descriptor, "wb", buffering=2**13) as copy:
            copy.write(start)
            if is_large:
                shutil.copyfileobj(file, copy)
            copy.flush()
            # Python compares it with the time in the compiled file.
            os.utime(descriptor, ns=(status.st_atime_ns, status.st_mtime_ns))


def keep_compiled(own: Path, *others: Path) -> None:
    """Gives the original and its spare what Python has compiled from unchanged code, so later runs start faster."""
    for folder, _, names in os.walk(own / "lib"):
        if not folder.endswith("/__pycache__"):
            continue
        targets = [other / Path(folder).relative_to(own) for other in others]
        for target, name in product(targets, names):
            # Another run may be doing the same, and the program may have removed the code.
            with suppress(OSError):
                if name.endswith(".pyc") and not (target / name).exists():
                    _keep(Path(folder, name), target)


def _keep(compiled: Path, target: Path) -> None:
    source = f"{compiled.name.partition('.')[0]}.py"
    if (compiled.parents[1] / source).read_bytes() != (target.parent / source).read_bytes():
        return
    target.mkdir(exist_ok=True)
    # Python would fail on half a file, which a clone that is made meanwhile could get.
    write_atomically(target / compiled.name, compiled.read_bytes())
