"""Starts a program in a pod from the archive of our programs. Each of its modules is unpacked once on a node.

The node keeps a module as Python's compiled file, so Python itself handles concurrent pods and a pruned cache.
Python's own importer for zip archives would compile every module at every start.
"""

from __future__ import annotations

import io
import os
import runpy
import sys
from importlib.machinery import ModuleSpec, SourceFileLoader
from importlib.util import spec_from_file_location
from pathlib import Path
from zipfile import ZipFile

LIBRARIES = "third-party"
"""The archive's folder with the libraries. No import can name it, so they are hidden unless it is on Python's path."""
_ROOM_TO_COMPILE = 2**28


class _Archive:
    """The archive in memory, because the kubelet replaces the file when `up` changes the ConfigMap."""

    def __init__(self, path: str) -> None:
        self.path = path
        self.content = ZipFile(io.BytesIO(Path(path).read_bytes()))
        self.members = {f"{path}/{member.filename}": member for member in self.content.infolist()}

    def finder_for(self, folder: str) -> _Finder:
        if not f"{folder}/".startswith(f"{self.path}/"):
            raise ImportError(folder)
        return _Finder(self, folder)


class _Finder:
    def __init__(self, archive: _Archive, folder: str) -> None:
        self._archive = archive
        self._folder = folder

    def find_spec(self, name: str, _target: object = None, /) -> ModuleSpec | None:
        stem = f"{self._folder}/{name.rpartition('.')[2]}"
        for path in (f"{stem}/__init__.py", f"{stem}.py"):
            if path in self._archive.members:
                loader = _Loader(name, path, self._archive)
                # The stubs ask for `load_module`, which Python 3.15 has removed.
                return spec_from_file_location(name, path, loader=loader)  # type: ignore[arg-type, unused-ignore]
        return None


class _Loader(SourceFileLoader):
    def __init__(self, name: str, path: str, archive: _Archive) -> None:
        super().__init__(name, path)
        self._archive = archive

    def get_data(self, path: str) -> bytes:
        if member := self._archive.members.get(path):
            return self._archive.content.read(member)
        return super().get_data(path)

    def path_stats(self, path: str) -> dict[str, int]:
        """Python uses a compiled file only if it has these two numbers. The checksum stands in for the time."""
        member = self._archive.members[path]
        return {"mtime": member.CRC, "size": member.file_size}


def run(module: str) -> None:
    """Runs a module as the main program. The archive has to be first on Python's path."""
    if sys.pycache_prefix:
        disk = os.statvfs(Path(sys.pycache_prefix).parent)
        # On a full disk Python 3.10 and 3.11 keep half a compiled file, and fail at each later import (gh-126606).
        sys.dont_write_bytecode |= disk.f_bavail * disk.f_frsize < _ROOM_TO_COMPILE
    archive = _Archive(sys.path[0])
    sys.path.insert(1, f"{archive.path}/{LIBRARIES}")
    sys.path_hooks.insert(0, archive.finder_for)
    sys.path_importer_cache.clear()
    runpy.run_module(module, run_name="__main__")
