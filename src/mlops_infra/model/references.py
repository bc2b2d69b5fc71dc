"""Finds all files and environment variables that cluster.yaml refers to."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any, get_args

from mlops_infra.model.loading.tree import Keys
from mlops_infra.model.sections.base import LOGIN, FileName, Section, VariableName

__all__ = ["Reference", "reference_type", "referenced_path", "references_in"]


@dataclass(frozen=True, slots=True)
class Reference:
    """A file or a variable, and the key that refers to it. `is_login`: it is used to log in to the hosts."""

    keys: Keys
    name: str
    is_file: bool
    is_login: bool

    @property
    def is_below_config(self) -> bool:
        """Whether it is a file in the directory of cluster.yaml or below."""
        path = Path(self.name)
        return self.is_file and not path.is_absolute() and ".." not in path.parts and not self.name.startswith("~")


def referenced_path(base: Path, name: FileName) -> Path:
    """The path of the file. `base` is the directory of cluster.yaml."""
    return base / Path(name).expanduser()


def references_in(section: Section, keys: Keys = (), *, is_login: bool = False) -> Iterator[Reference]:
    """All files and variables in the order of the model, found by the types of the fields."""
    for (key, info), (_, value) in zip(type(section).file_keys().items(), section, strict=True):
        yield from _below(value, info.annotation, (*keys, key), is_login or LOGIN in info.metadata)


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


def reference_type(annotation: Any) -> Any:
    """FileName or VariableName if a field contains one (directly, in a tuple or in a mapping); else None."""
    if annotation in (FileName, VariableName):
        return annotation
    return next((kind for part in get_args(annotation) if (kind := reference_type(part)) is not None), None)
