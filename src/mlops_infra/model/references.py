"""Finds all files and environment variables that cluster.yaml refers to."""

from __future__ import annotations

import glob
import os
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from itertools import islice
from pathlib import Path
from typing import Any, get_args

from mlops_infra.errors import ConfigError
from mlops_infra.model.limits import MONITORING_FILES, SECRET_BYTES
from mlops_infra.model.loading.files import Unreadable, read_text
from mlops_infra.model.loading.tree import Keys
from mlops_infra.model.sections.base import LOGIN, FileName, Section, Several, VariableName

__all__ = ["Reference", "reference_type", "referenced_path", "referenced_text", "references_in"]


@dataclass(frozen=True, slots=True)
class Reference:
    """A file or a variable, and the key that refers to it. `is_login`: it is used to log in to the hosts.

    `several`: the name may be a folder or a pattern.
    """

    keys: Keys
    name: str
    is_file: bool
    is_login: bool
    several: Several | None = None

    @property
    def is_below_config(self) -> bool:
        """Whether it is a file in the directory of cluster.yaml or below."""
        path = Path(self.name)
        return self.is_file and not path.is_absolute() and ".." not in path.parts and not self.name.startswith("~")

    def paths(self, base: Path) -> list[Path]:
        """The files that exist, sorted; at most one more than the limit. `base` is the directory of cluster.yaml."""
        path = referenced_path(base, FileName(self.name))
        if os.path.exists(path) and not os.path.isdir(path):
            return [path]
        if not self.several:
            return []
        # A name that exists is no pattern, whatever characters it has.
        matched = [path] if os.path.isdir(path) else _matching(base, os.path.expanduser(self.name))
        files = (file for one in matched for file in (_inside(one, self.several) if one.is_dir() else [one]))
        return sorted(set(islice(files, MONITORING_FILES + 1)))


def referenced_path(base: Path, name: FileName) -> Path:
    """The path of the file. `base` is the directory of cluster.yaml. The `~name` of an unknown user stays as it is."""
    return base / os.path.expanduser(name)


def references_in(section: Section, keys: Keys = (), *, is_login: bool = False) -> Iterator[Reference]:
    """All files and variables in the order of the model, found by the types of the fields."""
    for (key, info), (_, value) in zip(type(section).file_keys().items(), section, strict=True):
        several = next((one for one in info.metadata if isinstance(one, Several)), None)
        for found in _below(value, info.annotation, (*keys, key), is_login or LOGIN in info.metadata):
            yield replace(found, several=several) if several else found


def _below(value: Any, annotation: Any, keys: Keys, is_login: bool) -> Iterator[Reference]:
    if isinstance(value, Section):
        yield from references_in(value, keys, is_login=is_login)
    elif isinstance(value, str):
        kind = reference_type(annotation)
        if kind is not None:
            yield Reference(keys, value, kind is FileName, is_login)
    elif isinstance(value, tuple | Mapping):
        for key, part in value.items() if isinstance(value, Mapping) else enumerate(value):
            yield from _below(part, annotation, (*keys, key), is_login)


def _matching(base: Path, pattern: str) -> Iterator[Path]:
    return (base / name for name in glob.iglob(pattern, root_dir=base, recursive=True))


def _inside(folder: Path, several: Several) -> Iterator[Path]:
    """Also in folders below it, but nothing hidden."""
    for place, folders, names in os.walk(folder):
        folders[:] = [name for name in folders if not name.startswith(".")]
        yield from (Path(place, n) for n in names if n.lower().endswith(several.suffixes) and not n.startswith("."))


def reference_type(annotation: Any) -> Any:
    """FileName or VariableName if a field contains one (directly, in a tuple or in a mapping); else None."""
    if annotation in (FileName, VariableName):
        return annotation
    return next((kind for part in get_args(annotation) if (kind := reference_type(part)) is not None), None)


def referenced_text(base: Path, name: FileName, key: str) -> str:
    """The text of the file that this key of cluster.yaml names. Raises ConfigError."""
    path = referenced_path(base, name)
    try:
        return read_text(path, SECRET_BYTES)
    except Unreadable as error:
        raise ConfigError(f"{path} {error}", remedy=f"Correct `{key}` in cluster.yaml, or create the file.") from error
