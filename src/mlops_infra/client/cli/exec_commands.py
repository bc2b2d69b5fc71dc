"""The command `mlops exec`."""

from __future__ import annotations

from pathlib import Path

import typer

from mlops_infra.client.cli import options as shared
from mlops_infra.client.cli.screen import Screen
from mlops_infra.errors import UsageError

app = typer.Typer()


@app.command("exec")
def exec_in_notebook(
    id_: str = typer.Argument(..., metavar="ID", help="A notebook of your own."),
    command: list[str] | None = typer.Argument(
        None, metavar="-- COMMAND", help="As you would type it in the project, or as one line in quotes."
    ),
    overwrite: bool = typer.Option(False, "--overwrite", help="Replace files that have changed in the notebook too."),
    as_json: bool = shared.JSON,
) -> int:
    """Send this project's changes to a notebook, and run a command there.

    The command has your terminal, so pdb works. The exit code is the command's.

    Example:  mlops exec ID -- python train.py
    """
    if not command:
        raise UsageError("There is no command to run", remedy="mlops exec ID -- python train.py")
    if as_json:
        raise UsageError("`mlops exec` has no --json, because its output is the command's")
    from mlops_infra.client.runs.exec_channel import reopened

    with reopened(id_) as earlier:
        # These imports take about as long as the receiver's start in the notebook.
        from mlops_infra.client.runs.exec_command import execute

        say = Screen(as_json=False).say
        return execute(id_, command, Path(), shared.session(), say, earlier=earlier, overwrite=overwrite)
