"""The command of a replica's container, with `pod.masked_program` in front of the user's."""

from __future__ import annotations

from collections.abc import Iterable

from mlops_infra.common.json_types import Json
from mlops_infra.pod.jobs.objects import own_program

_MODULE = "masked_program"
_PYTHON_OF_THE_IMAGE = ("/usr/local/bin/python3", "-I", "-S")
"""The Python on PATH is the user's, which may be of any age. Their PYTHONPATH and packages must stay out too."""


def mask_log(program: Json, names: Iterable[str]) -> None:
    """Masks the values of these variables. The container needs the platform's image, and our programs."""
    _, *arguments = own_program(_MODULE, ",".join(sorted(names)))
    program["command"] = [*_PYTHON_OF_THE_IMAGE, *arguments, *program["command"]]


def names_and_command(program: Json) -> tuple[list[str], list[str]]:
    """Returns the variables that a container masks, if any, and the user's command."""
    command = program["command"]
    for position, word in enumerate(command):
        if f"mlops_infra.pod.{_MODULE}" in word:
            return command[position + 1].split(","), command[position + 2 :]
    return [], command
