"""How our Python programs get into a pod: as a ConfigMap with their modules, which keep their names there."""

from __future__ import annotations

import re
from collections.abc import Iterator
from functools import cache
from importlib.util import resolve_name
from pathlib import Path
from typing import Any

FOLDER = "/etc/mlops/programs"
"""Where a container mounts the ConfigMap. This folder has to be on Python's path."""
_SOURCES = Path(__file__).parents[__name__.count(".")]
_IMPORT = re.compile(r"^ *from (\.[\w.]*|mlops_infra[\w.]*) import (\([^)]*\)|.*)", re.MULTILINE)


class Programs:
    """Some modules of `mlops_infra`, with all of its modules that they import by `from … import`.

    The `__init__.py` of each package is sent empty, because some of them import the installer.
    """

    def __init__(self, *modules: str) -> None:
        self._sources: dict[str, str] = {}
        """The text of each file, by its path below FOLDER."""
        pending = list(modules)
        while pending:
            module = pending.pop()
            path = _path_of(module)
            if path not in self._sources:
                self._sources[path] = _source_of(module)
                # `up` would not notice that a key with an empty value is missing.
                self._sources |= {f"{package}/__init__.py": "\n" for package in _packages_of(path)}
                pending += _imported_by(module)

    @property
    def files(self) -> dict[str, str]:
        """Returns the data of the ConfigMap."""
        return {_key_of(path): self._sources[path] for path in sorted(self._sources)}

    def volume(self, config_map: str) -> dict[str, Any]:
        """Returns the volume `programs`, which gives the files of that ConfigMap their paths."""
        items = [{"key": _key_of(path), "path": path} for path in sorted(self._sources)]
        return {"name": "programs", "configMap": {"name": config_map, "items": items}}


def command(module: str, *arguments: str, compiled_in: str = "") -> list[str]:
    """Returns the command that runs a module in a pod. `compiled_in` is a folder that keeps compiled files.

    It sets no PYTHONPATH, which the processes of a user's program would inherit.
    """
    start = f"import runpy, sys; sys.path[0] = {FOLDER!r}; runpy.run_module({module!r}, run_name='__main__')"
    options = ["-X", f"pycache_prefix={compiled_in}"] if compiled_in else []
    return ["python3", *options, "-c", start, *arguments]


def entry(module: str) -> str:
    """Returns the text of a file that runs a module, for a path that callers rely on.

    It belongs into the ConfigMap of the programs, and its folder is a second mount of all of that ConfigMap.
    """
    return f"{_source_of('mlops_infra.pod.entry')}\n\nrun({FOLDER!r}, {module!r})\n"


def _path_of(module: str) -> str:
    return f"{module.replace('.', '/')}.py"


def _key_of(path: str) -> str:
    """Returns the key of a file in the ConfigMap, which cannot have a slash."""
    return path.replace("/", ".")


def _packages_of(path: str) -> Iterator[str]:
    while path := path.rpartition("/")[0]:
        yield path


@cache
def _source_of(module: str) -> str:
    return (_SOURCES / _path_of(module)).read_text("utf-8")


def _imported_by(module: str) -> Iterator[str]:
    """Yields the modules of ours that this one imports. Parsing them all would delay each `mlops run`."""
    for written, names in _IMPORT.findall(_source_of(module)):
        origin = resolve_name(written, module.rpartition(".")[0])
        if (_SOURCES / _path_of(origin)).is_file():
            yield origin
        else:
            yield from (f"{origin}.{name}" for name in re.findall(r"(\w+)(?: as \w+)?", names.partition("#")[0]))
