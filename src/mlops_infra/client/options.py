"""The options that several commands of `mlops` share, and how their values are read."""

from __future__ import annotations

import math
import re
from pathlib import PurePosixPath
from typing import TYPE_CHECKING, Any, Literal

import typer

from mlops_infra.errors import UsageError

if TYPE_CHECKING:
    from mlops_infra.client.session import Session

JSON = typer.Option(False, "--json", help="Print the result as JSON, and all else to standard error.")
GPUS = typer.Option(None, "--gpus", min=0, metavar="N", help="GPUs for each copy of the program.")
CPUS = typer.Option(
    None, "--cpus", min=0.01, max=10_000, metavar="N", help="CPUs to reserve. It may use idle ones too."
)
MEMORY = typer.Option(None, "--memory", metavar="SIZE", help="Memory to reserve, such as 16G. This is also its limit.")
TIME = typer.Option(None, "--time", metavar="SPAN", help="Stop it after this time, such as 90m, 12h or 2d.")
ENV = typer.Option([], "--env", "-e", metavar="NAME=VALUE", help="Set a variable, which others can read (repeatable).")
SECRET = typer.Option(
    [], "--secret", metavar="NAME", help="Pass on this variable of your shell as a secret (repeatable)."
)
WITH = typer.Option(
    [], "--with", metavar="PACKAGE", help="Install this too; .[NAME] is an extra or a group (repeatable)."
)
PYTHON = typer.Option("", "--python", metavar="VERSION", help="Use this Python instead of the project's.")
IMAGE = typer.Option("", "--image", metavar="IMAGE", help="Use this image, and install nothing.")
EXPERIMENT = typer.Option(
    "", "--experiment", metavar="NAME", help="In MLflow. Default: the script's, or the project's name."
)
DATA = typer.Option(
    [], "--data", metavar="s3://BUCKET/PATH:FOLDER", help="A read-only folder from the node's cache (repeatable)."
)
SAVE_LIMIT = typer.Option(
    None, "--save-limit", metavar="SIZE", help="The most that is kept outside outputs/, such as 20G. Default: 5G."
)
Priority = Literal["low", "normal", "high"]
PRIORITY = typer.Option(None, "--priority", help="Its place among your team's runs. Default: normal.")
DETACH = typer.Option(False, "--detach", "-d", help="Print the id, and return at once.")
DRY_RUN = typer.Option(False, "--dry-run", help="Print the Kubernetes objects, and start nothing.")


_TAKEN = "/work /cache /shared /opt/mlops /tmp /etc /dev /proc /sys /usr /bin /sbin /lib /lib64 /run /var/run"
"""The folders of a pod that cannot have a data set."""


def seconds_of(text: str, option: str) -> int:
    units = {"s": 1, "m": 60, "h": 3600, "d": 86400}
    parts = re.findall(r"(\d+)(\w)", text) if re.fullmatch(r"([0-9]{1,6}[smhd])+", text) else ()
    if not (seconds := sum(int(number) * units[unit] for number, unit in parts)):
        raise UsageError(f"{option} {text} is no time span", remedy="Write it as 30s, 90m, 12h or 2d.")
    return seconds


def _bytes_of(text: str) -> int | None:
    found = re.fullmatch(r"([0-9]{1,9}(?:\.[0-9]+)?) ?([MGT])I?B?", text.upper())
    return int(float(found[1]) * 1024 ** (2 + "MGT".index(found[2]))) if found else None


def save_limit(text: str | None) -> dict[str, Any]:
    """The field of a recipe that `--save-limit` sets."""
    if text is None:
        return {}
    if (limit := 0 if text == "0" else _bytes_of(text)) is None:
        raise UsageError(f"--save-limit {text} is no size", remedy="Write it as 500M, 20G or 0.")
    return {"save_limit": limit}


def sizes(
    gpus: int | None, cpus: float | None, memory: str | None, time: str | None = None, priority: str | None = None
) -> dict[str, Any]:
    """The fields of a recipe that these options set."""
    if cpus is not None and math.isnan(cpus):
        raise UsageError("--cpus takes a number")
    if memory is not None:
        if (mebibytes := (_bytes_of(memory) or 0) // 2**20) < 16:
            raise UsageError(f"--memory {memory} is no size of at least 16M", remedy="Write it as 512M or 16G.")
        memory = f"{mebibytes}Mi" if mebibytes % 1024 else f"{mebibytes // 1024}Gi"
    given = {
        "gpus": gpus,
        "priority": priority,
        "cpus": cpus,
        "memory": memory,
        "seconds": None if time is None else seconds_of(time, "--time"),
    }
    return {name: value for name, value in given.items() if value is not None}


def data_sets(given: list[str]) -> dict[str, str]:
    """The addresses of `--data`, by their folders."""
    found: dict[str, str] = {}
    for text in given:
        if not (parts := re.fullmatch(r"(s3://[\w.-]+(?:/.*)?):(/[^/:][^:]*)", text, re.ASCII)) or "/.." in parts[2]:
            remedy = "Write it as s3://datasets/images:/data, with an absolute path after the colon."
            raise UsageError(f"--data {text} does not name objects and a folder", remedy=remedy)
        folder = PurePosixPath(parts[2])
        for other in map(PurePosixPath, (*_TAKEN.split(), *found)):
            if folder.is_relative_to(other) or other.is_relative_to(folder):
                raise UsageError(f"--data {text} collides with {other}", remedy="Choose a folder such as /data/NAME.")
        found[str(folder)] = parts[1].rstrip("/")
    return found


def surroundings(env: list[str], secrets: list[str], image: str, python: str, packages: list[str]) -> dict[str, Any]:
    """The fields of a recipe that these options set."""
    if image and (python or packages):
        raise UsageError("With --image nothing is installed", remedy="Leave out --with and --python.")
    if not all(re.match(r"[A-Za-z_]\w*=", one, re.ASCII) for one in env):
        raise UsageError("--env takes NAME=VALUE")
    if not all(re.fullmatch(r"[A-Za-z_]\w*", one, re.ASCII) for one in secrets):
        raise UsageError("--secret takes only the name of a variable", remedy="export NAME=…, then use --secret NAME.")
    return {"env": dict(one.split("=", 1) for one in env), "secrets": secrets, "image": image, "python": python}


def session() -> Session:
    """That of the stored login. Its imports would slow the help down."""
    from mlops_infra.client.login import current
    from mlops_infra.client.session import Session

    return Session(current())
