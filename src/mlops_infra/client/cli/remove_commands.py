"""The command `mlops rm`."""

from __future__ import annotations

from dataclasses import asdict
from typing import TYPE_CHECKING

import typer

from mlops_infra.client.cli import options as shared
from mlops_infra.client.cli.screen import Screen
from mlops_infra.common.sizes import size_text
from mlops_infra.common.text import count_of
from mlops_infra.errors import UsageError

if TYPE_CHECKING:
    from mlops_infra.client.runs.remove import Removed
    from mlops_infra.client.runs.runs import Run

app = typer.Typer()
_WHAT_STAYS = (
    "models and artifacts that were logged to MLflow stay. To free that space, delete them there, and ask your "
    "administrator to run `mlops-infra ml collect`."
)


@app.command()
def rm(
    id_: str = typer.Argument(..., metavar="ID", help="A run, notebook or sweep that has ended."),
    paths: list[str] | None = typer.Argument(
        None, metavar="PATH", help="Files or folders, as `mlops pull --list` shows them. Default: all."
    ),
    unsaved: bool = typer.Option(
        False, "--unsaved", help="Instead, discard the unsaved files that are still on a node."
    ),
    yes: bool = typer.Option(False, "--yes", "-y", help="Do not ask for confirmation."),
    as_json: bool = shared.JSON,
) -> None:
    """Delete a run's files to free space. Its metrics and its log stay.

    Example:  mlops rm ID checkpoints
    """
    if unsaved and paths:
        raise UsageError("--unsaved takes no paths", remedy=f"mlops rm {id_} --unsaved")
    from mlops_infra.client.runs.remove import UnsavedFiles
    from mlops_infra.client.runs.runs import find_run

    screen = Screen(as_json=as_json)
    client = shared.client(screen)
    if unsaved:
        run = find_run(client.session, id_)
        files = UnsavedFiles(client.session, run)
        which = "cannot be saved now" if files.waiting else "are only on a node"
        _confirm(screen, f"This deletes those files of {run.person}'s {run.id} that {which}", yes=yes)
        nodes = files.give_up()
        action = "save what fits, and delete the rest" if files.waiting else "delete them"
        screen.answer({"nodes": nodes}, f"{', '.join(nodes)} will {action}.")
        return
    screen.say(f"checking which files of {id_} are still needed")
    removal = client.prepare_removal(id_, paths or [])
    if not (paths or removal.planned.files or removal.planned.freed_bytes or removal.planned.nodes):
        screen.answer(
            asdict(removal.planned), f"{removal.run.id} has no files to remove{_shared_text(removal.planned)}."
        )
        screen.say(_WHAT_STAYS)
        return
    _confirm(screen, _plan_text(removal.run, removal.planned), yes=yes)
    try:
        done = removal.apply()
    except KeyboardInterrupt:
        screen.say(f"the server may still finish the removal. To see what is left: mlops pull {id_} --list")
        raise
    screen.answer(asdict(done), f"Removed {count_of(done.files, 'file')}, and freed {size_text(done.freed_bytes)}.")
    if not paths:
        screen.say(_WHAT_STAYS)


def _plan_text(run: Run, planned: Removed) -> str:
    whose = f"{run.person}'s {run.id}"
    if run.kind == "sweep":
        whose = f"{count_of(len(planned.runs), 'run')} of {whose}"
    text = f"This deletes {count_of(planned.files, 'file')} from all snapshots of {whose}"
    if planned.names:
        text += f" ({', '.join(planned.names)})"
    if planned.nodes:
        text += f" and the unsaved files on {', '.join(planned.nodes)}"
    if not (planned.freed_bytes or planned.shared_bytes or planned.nodes):
        return f"{text}. That frees no space, because they are stored together with files that stay"
    return f"{text}, and frees {size_text(planned.freed_bytes)}{_shared_text(planned)}"


def _shared_text(planned: Removed) -> str:
    return f". {size_text(planned.shared_bytes)} stay while other runs share them" if planned.shared_bytes else ""


def _confirm(screen: Screen, plan: str, *, yes: bool) -> None:
    if yes:
        screen.say(f"{plan}.")
    else:
        screen.confirm(f"{plan}.\nDelete them permanently?", UsageError(plan, remedy="Add --yes."))
