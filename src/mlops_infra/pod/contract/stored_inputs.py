"""The addresses in a recipe's `data` that name artifacts of MLflow: the files of a run, and those of a model."""

from __future__ import annotations

from collections.abc import Iterable
from typing import NamedTuple

RUN_PREFIX = "run:"
MODEL_PREFIX = "model:"
"""The path of the model among the artifacts follows."""
MODEL_FOLDER = "/model"
MODEL_VARIABLE = "MLOPS_MODEL"
"""Where a program has the model of `--with models:/…`, and the variable that says so."""


class RunFiles(NamedTuple):
    """The saved files of a run, as `mlops pull` shows them. `path` is a file or folder among them, or empty."""

    id: str
    artifacts: str
    path: str

    @property
    def address(self) -> str:
        return RUN_PREFIX + ":".join(self)

    @property
    def title(self) -> str:
        """The source as a user would type it."""
        return f"{RUN_PREFIX}{self.id}/{self.path}".removesuffix("/")

    @classmethod
    def at(cls, address: str) -> RunFiles:
        return cls(*address.removeprefix(RUN_PREFIX).split(":", 2))


def is_stored_input(address: str) -> bool:
    return address.startswith((RUN_PREFIX, MODEL_PREFIX))


def run_files_in(addresses: Iterable[str]) -> list[RunFiles]:
    return [RunFiles.at(address) for address in addresses if address.startswith(RUN_PREFIX)]


def title_of_source(address: str) -> str:
    return RunFiles.at(address).title if address.startswith(RUN_PREFIX) else address
