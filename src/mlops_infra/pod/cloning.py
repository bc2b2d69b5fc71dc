"""Gives each run an environment of its own, whose large files and code are hard links to those of a cached one.

pip and uv replace a file, and never write into it, so they change only the clone. The shared files are read-only, so
that nothing writes into them by accident. Small files of data are copied, because programs copy them with their mode
and then edit them.
"""

from __future__ import annotations

import os
import stat
from contextlib import suppress
from pathlib import Path

_CODE = (".py", ".pyc", ".pyi", ".so", ".a", ".h", ".hpp", ".cuh", ".js", ".map", ".gz", ".mo")
_LARGE = 2**18
_OF_THE_CACHE = ("used", ".lock")


def clone(original: Path, own: Path) -> None:
    """Creates `own` on the same file system. Scripts and links that name the original name it instead."""
    # Paths as texts: an environment has tens of thousands of files.
    top, new_top = str(original), str(own)
    own.mkdir(parents=True)
    pending = [""]
    while pending:
        folder = pending.pop()
        with os.scandir(top + folder) as entries:
            for entry in entries:
                path = f"{folder}/{entry.name}"
                if entry.is_symlink():
                    os.symlink(os.readlink(entry).replace(top, new_top), new_top + path)  # noqa: PTH115, PTH211
                elif entry.is_dir():
                    os.mkdir(new_top + path)  # noqa: PTH102
                    pending.append(path)
                elif folder or entry.name not in _OF_THE_CACHE:
                    _add_file(entry, new_top + path, (top, new_top), is_script=folder == "/bin")


def _add_file(file: os.DirEntry[str], target: str, tops: tuple[str, str], *, is_script: bool) -> None:
    status = file.stat()
    if status.st_size < _LARGE and (is_script or not file.name.endswith(_CODE)):
        content = Path(file).read_bytes()
        if b"\0" not in content:
            content = content.replace(os.fsencode(tops[0]), os.fsencode(tops[1]))
        Path(target).write_bytes(content)
        Path(target).chmod(status.st_mode & 0o777 | stat.S_IWUSR)
    else:
        _share(file.path, status.st_mode, target)


def _share(file: str, mode: int, target: str) -> None:
    if mode & 0o222:
        os.chmod(file, mode & 0o555)  # noqa: PTH101
    os.link(file, target)


def keep_compiled(own: Path, original: Path) -> None:
    """Gives the original what Python has compiled from its unchanged code, so that later runs start faster."""
    for folder, _, names in os.walk(own / "lib"):
        if not folder.endswith("/__pycache__"):
            continue
        target = original / Path(folder).relative_to(own)
        for name in names:
            compiled, source = Path(folder, name), f"{name.partition('.')[0]}.py"
            # Another run may have been first, and the program may have replaced or removed the code.
            with suppress(OSError):
                status = compiled.lstat()
                is_new = stat.S_ISREG(status.st_mode) and status.st_nlink == 1 and name.endswith(".pyc")
                if is_new and (compiled.parents[1] / source).samefile(target.parent / source):
                    target.mkdir(exist_ok=True)
                    _share(str(compiled), status.st_mode, str(target / name))
