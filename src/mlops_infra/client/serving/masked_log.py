"""The command of a replica's container, with `pod.masked_program` in front of the user's."""

from __future__ import annotations

from collections.abc import Iterable

from mlops_infra.common.json_types import Json
from mlops_infra.pod.common import portable_python
from mlops_infra.pod.jobs.objects import own_program

_MODULE = "masked_program"
_PYTHON_OF_THE_PLATFORM = "/usr/local/bin/python3"
"""That of the platform's image. The Python on PATH is the user's, which may be of any age."""
_VOLUME = "python"


def mask_log(spec: Json, names: Iterable[str], *, has_other_image: bool) -> None:
    """Masks the values of these variables in the log of a replica's program, whose container has our programs.

    Another image than the platform's may have neither Python nor a shell, so the init container gives it a Python.
    """
    program = spec["containers"][0]
    python = [_PYTHON_OF_THE_PLATFORM]
    if has_other_image:
        python = portable_python.command_in(portable_python.FOLDER)
        mount = {"name": _VOLUME, "mountPath": portable_python.FOLDER}
        _put(spec["volumes"], {"name": _VOLUME, "emptyDir": {}})
        _put(spec["initContainers"][0]["volumeMounts"], mount)
        _put(program["volumeMounts"], mount | {"readOnly": True})
    _, *arguments = own_program(_MODULE, ",".join(sorted(names)))
    # The user's PYTHONPATH and packages must stay out.
    program["command"] = [*python, "-I", "-S", *arguments, *program["command"]]


def _put(items: list[Json], new: Json) -> None:
    """Adds a volume or a mount, which a renewed version may have already."""
    items[:] = [*(item for item in items if item["name"] != new["name"]), new]


def uses_python_of_the_platform(program: Json) -> bool:
    """Whether a container is masked by the Python of the platform's image, and so has that image."""
    names, _ = names_and_command(program)
    return bool(names) and program["command"][0] == _PYTHON_OF_THE_PLATFORM


def names_and_command(program: Json) -> tuple[list[str], list[str]]:
    """Returns the variables that a container masks, if any, and the user's command."""
    command = program["command"]
    for position, word in enumerate(command):
        if f"mlops_infra.pod.{_MODULE}" in word:
            return command[position + 1].split(","), command[position + 2 :]
    return [], command
