"""How our Python programs get into a pod: as one zip archive in a ConfigMap, with the libraries that they import."""

from __future__ import annotations

import base64
import hashlib
import io
import json
import re
import stat
import zipfile
from collections.abc import Iterator, Mapping
from functools import cache
from importlib import import_module
from importlib.util import decode_source, resolve_name
from pathlib import Path
from typing import Any

from mlops_infra.pod import entry

FOLDER = "/etc/mlops/programs"
"""Where a container mounts the ConfigMap."""
KEY = "programs.zip"
ARCHIVE = f"{FOLDER}/{KEY}"
LIBRARIES = ("urllib3",)
"""The libraries that programs may import. Each is pure Python for 3.10, and needs no other."""
_SOURCES = Path(__file__).parents[__name__.count(".")]
_IMPORT = re.compile(r"^ *from (\.[\w.]*|mlops_infra[\w.]*) import (\([^)]*\)|.*)", re.MULTILINE)


class Programs:
    """Some modules of `mlops_infra`, with all of its modules that they import by `from … import`.

    The `__init__.py` of each package is sent empty, because some of them import the installer.
    """

    def __init__(self, *modules: str, image_has_libraries: bool = False) -> None:
        self.sources: dict[str, str] = {}
        """The text of each file of ours, by its path in the archive."""
        self._image_has_libraries = image_has_libraries
        pending = [entry.__name__, *modules]
        while pending:
            module = pending.pop()
            path = _path_of(module)
            if path not in self.sources:
                self.sources[path] = _source_of(module)
                self.sources |= {f"{package}/__init__.py": "" for package in _packages_of(path)}
                pending += _imported_by(module)

    @property
    def digest(self) -> str:
        """A digest of our sources. It is the same on workstations with other versions of the libraries or of zlib."""
        return hashlib.sha256(json.dumps(self.sources, sort_keys=True).encode()).hexdigest()

    @property
    def files(self) -> dict[str, str]:
        """The ConfigMap's `data`, from which an add-on derives the mark that restarts its pods."""
        return {"programs.sha256": self.digest}

    def binary_data(self) -> dict[str, str]:
        """Returns the ConfigMap's `binaryData`, with the archive."""
        libraries = self._library_files()
        own = {path: text.encode() for path, text in sorted(self.sources.items())}
        # Without libraries it fits uncompressed, and then has the same bytes on every workstation.
        return {KEY: base64.b64encode(zip_files(own | libraries, is_compressed=bool(libraries))).decode()}

    def _library_files(self) -> dict[str, bytes]:
        if self._image_has_libraries:
            return {}
        text = "".join(self.sources.values())
        found = {}
        for name in LIBRARIES:
            if re.search(rf"^ *(from|import) {name}\b", text, re.MULTILINE):
                top = Path(import_module(name).__path__[0])
                for file in sorted(top.rglob("*.py")):
                    found[f"{entry.LIBRARIES}/{file.relative_to(top.parent).as_posix()}"] = file.read_bytes()
        return found


def zip_files(contents: Mapping[str, bytes], *, is_compressed: bool = True) -> bytes:
    """Returns a zip archive without the files' times, so that the same files always give the same digest."""
    packed = io.BytesIO()
    with zipfile.ZipFile(packed, "w") as archive:
        for path, content in contents.items():
            member = zipfile.ZipInfo(path)
            member.external_attr = (stat.S_IFREG | 0o644) << 16
            archive.writestr(member, content, zipfile.ZIP_DEFLATED if is_compressed else zipfile.ZIP_STORED, 1)
    return packed.getvalue()


def volume(config_map: str) -> dict[str, Any]:
    return {"name": "programs", "configMap": {"name": config_map}}


def command(module: str, *arguments: str, compiled_in: str = "") -> list[str]:
    """Returns the command that runs a module in a pod. `compiled_in` is a folder that keeps compiled files.

    It sets no PYTHONPATH, which the processes of a user's program would inherit.
    """
    start = f"import sys; sys.path[0] = {ARCHIVE!r}; from {entry.__name__} import run; run({module!r})"
    options = ["-X", f"pycache_prefix={compiled_in}"] if compiled_in else []
    return ["python3", *options, "-c", start, *arguments]


def command_without_libraries(module: str, *arguments: str) -> list[str]:
    """Returns the command for a module that shares its interpreter with a user's code, and so imports no library."""
    start = f"import runpy, sys; sys.path[0] = {ARCHIVE!r}; runpy.run_module({module!r}, run_name='__main__')"
    return ["python3", "-c", start, *arguments]


def script(module: str, compiled_in: str = "") -> str:
    """Returns the text of a file in the ConfigMap that runs a module, for a path that callers rely on.

    It uses the archive beside it, which a pod has even before `up` replaces it. `compiled_in` is as for `command`.
    """
    cache = f"sys.pycache_prefix = {compiled_in!r}\n" if compiled_in else ""
    archive = f"os.path.join(os.path.dirname(__file__), {KEY!r})"
    return f"import os, sys\n{cache}sys.path[0] = {archive}\nfrom {entry.__name__} import run\nrun({module!r})\n"


def _path_of(module: str) -> str:
    return f"{module.replace('.', '/')}.py"


def _packages_of(path: str) -> Iterator[str]:
    while path := path.rpartition("/")[0]:
        yield path


@cache
def _source_of(module: str) -> str:
    """Raises OSError for a package. The loader also reads from the archive, in a pod that starts other runs."""
    loader: Any = __spec__.loader
    return decode_source(loader.get_data(str(_SOURCES / _path_of(module))))


def _imported_by(module: str) -> Iterator[str]:
    """Yields the modules of ours that this one imports. Parsing them all would delay each `mlops run`."""
    for written, names in _IMPORT.findall(_source_of(module)):
        origin = resolve_name(written, module.rpartition(".")[0])
        try:
            _source_of(origin)
        except OSError:
            yield from (f"{origin}.{name}" for name in re.findall(r"(\w+)(?: as \w+)?", names.partition("#")[0]))
        else:
            yield origin
