"""The command of `mlops` that is only for schedules."""

from __future__ import annotations

from dataclasses import asdict
from typing import TYPE_CHECKING

import typer

from mlops_infra.client.cli import options as shared
from mlops_infra.client.cli.screen import Screen
from mlops_infra.errors import UsageError

if TYPE_CHECKING:
    from mlops_infra.client.api import Client
    from mlops_infra.client.runs.runs import Run

app = typer.Typer()


@app.command()
def schedule(
    name: str = typer.Argument(..., metavar="NAME", help="Its name."),
    now: bool = typer.Option(False, "--now", help="Start a run now, even if paused, and follow it."),
    pause: bool = typer.Option(False, "--pause", help="Start no new runs. An active run continues."),
    resume: bool = typer.Option(False, "--resume", help="Resume the schedule. If a run was missed, one starts now."),
    detach: bool = shared.DETACH,
    as_json: bool = shared.JSON,
) -> int:
    """Show, start, pause or resume a schedule.

    `mlops run --every` creates or changes one, and `mlops stop` removes it.

    Example:  mlops schedule nightly --now
    """
    if now + pause + resume > 1:
        raise UsageError("Give only one of --now, --pause and --resume")
    if detach and not now:
        raise UsageError("--detach needs --now")
    from mlops_infra.client.cli.attached import attend

    screen = Screen(as_json=as_json)
    client = shared.client(screen)
    if now:
        return attend(client.session, screen, client.start_schedule(name), detach=detach)
    if pause:
        found = client.pause_schedule(name)
    elif resume:
        found = client.resume_schedule(name)
    else:
        found = client.get_schedule(name)
    screen.answer(asdict(found), screen.schedule_table([found]))
    return 0


def attend_set_up(client: Client, screen: Screen, set_up: Run) -> int:
    """Follows the Job that resolves a schedule's packages and creates it. Returns the exit code."""
    from mlops_infra.client.cli.attached import conclude, follow
    from mlops_infra.client.runs.follow import Follower

    ended = follow(Follower(client.session, set_up, screen.log, screen.say), screen)
    if ended.state != "finished":
        return conclude(client.session, screen, ended)
    found = client.get_schedule(set_up.name)
    screen.answer(asdict(found), screen.schedule_table([found]))
    screen.say(f"to try it: mlops schedule {found.name} --now")
    return 0
