"""The options that several commands of `mlops` share."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING

import typer

from mlops_infra.errors import UsageError

if TYPE_CHECKING:
    from mlops_infra.client.api import Client
    from mlops_infra.client.base.session import Session
    from mlops_infra.client.cli.screen import Screen

JSON = typer.Option(False, "--json", help="Print the result as JSON, and messages to standard error.")
NAME = typer.Option("", "--name", metavar="NAME", help="A name that other commands take in place of its id.")
GPUS = typer.Option(
    None, "--gpus", metavar="[TYPE:]N", help="GPUs per node or replica, such as 1, h100:2, 40G:1 or shared:1."
)
CPUS = typer.Option(None, "--cpus", metavar="N", help="CPUs to reserve. It may use idle ones too.")
MEMORY = typer.Option(None, "--memory", metavar="SIZE", help="Memory to reserve, such as 16G. This is also its limit.")
TIME = typer.Option(None, "--time", metavar="SPAN", help="Stop it after this time, such as 90m, 12h or 2d.")
ENV = typer.Option([], "--env", "-e", metavar="NAME=VALUE", help="Set an environment variable (repeatable).")
SECRET = typer.Option(
    [], "--secret", metavar="NAME", help="Pass this variable of the shell, or else the team's secret (repeatable)."
)
ENV_FILE = typer.Option(
    [], "--env-file", metavar="FILE", help="Pass the variables of this file, such as .env, as secrets (repeatable)."
)
WITH = typer.Option(
    [],
    "--with",
    metavar="PACKAGE",
    help="Install this too: a package, conda:PACKAGE, .[EXTRA], pixi:ENVIRONMENT, a file of packages, or "
    "models:/NAME@ALIAS with its own packages (repeatable).",
)
PYTHON = typer.Option("", "--python", metavar="VERSION", help="Use this Python instead of the project's.")
AS_OF = typer.Option(
    "",
    "--as-of",
    metavar="DATE",
    help="Use the packages and Python of this date; `commit` means the last commit's date.",
)
IMAGE = typer.Option("", "--image", metavar="IMAGE", help="Use this image, and install nothing.")
EXPERIMENT = typer.Option(
    "", "--experiment", metavar="NAME", help="The MLflow experiment. Default: the script's, or the project's name."
)
DATA = typer.Option(
    [],
    "--data",
    metavar="SOURCE:PATH",
    help="Mount s3://BUCKET/PATH, a run's files run:NAME, or a data folder NAME[/SUBFOLDER], read-only (repeatable).",
)
SAVE_LIMIT = typer.Option(
    None,
    "--save-limit",
    metavar="SIZE",
    help="Size limit for saved files outside outputs/, such as 20G. Default: none.",
)
PRIORITY = typer.Option(
    None, "--priority", metavar="low|normal|high", help="Priority in your team's queue. Default: normal."
)
PORT = typer.Option(0, "--port", min=0, max=65535, show_default=False, metavar="PORT", help="The port on this machine.")
BROWSER = typer.Option(True, help="Open the browser.")
DETACH = typer.Option(False, "--detach", "-d", help="Print the id, and run in the background.")
DRY_RUN = typer.Option(False, "--dry-run", help="Print the Kubernetes objects, and start nothing.")


def variables(assignments: list[str]) -> dict[str, str]:
    """Returns the values of `--env`, by name."""
    if not all("=" in assignment for assignment in assignments):
        raise UsageError("--env takes NAME=VALUE")
    return dict(assignment.split("=", 1) for assignment in assignments)


def client(screen: Screen) -> Client:
    """Returns the client for the current folder. Its imports would slow the help down."""
    from mlops_infra.client.api import Client

    return Client(say=screen.say)


def session() -> Session:
    """Returns the connections of the stored login, for a command that should not wait for the client's imports."""
    from mlops_infra.client.base.login import current
    from mlops_infra.client.base.session import Session

    return Session(current())


def given_or_last_run(given: str | None, client: Client, screen: Screen) -> str:
    """Returns the given id, or else that of this project's last run. An empty one is a script's unset variable."""
    from mlops_infra.client.runs.last_run import last_run

    if given == "":
        raise UsageError("The id is empty", remedy="Give one from `mlops ps --all`, or none for the last run.")
    if given:
        return given
    id_ = last_run(client.session, Path())
    screen.say(f"the last run of this project is {id_}")
    return id_
