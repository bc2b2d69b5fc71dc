"""What all sections of cluster.yaml share: the base class, port numbers, and names of files and variables."""

from __future__ import annotations

import os
from dataclasses import dataclass
from typing import Annotated, NewType

from pydantic import BaseModel, ConfigDict, Field
from pydantic.fields import FieldInfo

__all__ = ["LOGIN", "FileName", "NodePort", "Port", "Section", "Several", "VariableName"]

# pydantic's plugins are not used, and the search for them reads the metadata of every installed package.
os.environ.setdefault("PYDANTIC_DISABLE_PLUGINS", "__all__")


class Section(BaseModel):
    """A frozen section of cluster.yaml; an unknown key is an error, and a number is text where text is wanted."""

    model_config = ConfigDict(extra="forbid", frozen=True, arbitrary_types_allowed=True, coerce_numbers_to_str=True)

    @classmethod
    def file_keys(cls) -> dict[str, FieldInfo]:
        """The fields by their key in the file, which differs where Python reserves the word (`class`)."""
        return {info.alias or name: info for name, info in cls.model_fields.items()}


class _Login:
    """The type of LOGIN."""


LOGIN = _Login()
"""Marks what the user logs in with: it stays on the workstation, and is never put into a bundle or on a host."""


@dataclass(frozen=True, slots=True)
class Several:
    """Marks file names that may also be folders or patterns. `suffixes`: of the files that are taken from a folder."""

    suffixes: tuple[str, ...]


FileName = NewType("FileName", str)
"""A file on the workstation: absolute, below `~`, or relative to cluster.yaml; see `model.references`."""
VariableName = NewType("VariableName", str)
"""An environment variable."""
Port = Annotated[int, Field(ge=1, le=65535)]
NodePort = Annotated[int, Field(ge=30000, le=32767)]
"""Kubernetes' default range for NodePort services."""
