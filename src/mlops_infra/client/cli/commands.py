"""The command line of `mlops`, and logging in. Commands import what they need when they run, to keep the help fast."""

from __future__ import annotations

import shlex
from dataclasses import asdict
from pathlib import Path
from typing import Any

import typer

from mlops_infra.client.cli import (
    exec_commands,
    page_commands,
    remove_commands,
    renew_commands,
    run_commands,
    schedule_commands,
    serve_commands,
    start_commands,
    team_commands,
    wait_commands,
)
from mlops_infra.client.cli import options as shared
from mlops_infra.client.cli.repeats import refuse_repeats
from mlops_infra.client.cli.screen import Screen
from mlops_infra.errors import InfraError

app = typer.Typer(
    help="""Train and serve models on your team's platform, from the project in the current folder.

    \b
    First, with the file from your administrator:  mlops login ada.kubeconfig
    Then, in a project:                            mlops run -- python train.py
    If it fails:                                   mlops docs failed-run
    """,
    rich_markup_mode=None,
    no_args_is_help=True,
    context_settings={"help_option_names": ["-h", "--help"]},
)
app.add_typer(start_commands.app)
app.add_typer(exec_commands.app)
app.add_typer(run_commands.app)
app.add_typer(wait_commands.app)
app.add_typer(page_commands.app)
app.add_typer(serve_commands.app)
app.add_typer(schedule_commands.app)
app.add_typer(team_commands.app)
app.add_typer(remove_commands.app)
app.add_typer(renew_commands.app)


def command_line() -> Any:
    """Returns the group of all commands. Typer's help would show each argument's type, such as `<list[str]>`."""
    group: Any = typer.main.get_command(app)
    for command in group.commands.values():
        refuse_repeats(command)
        for parameter in command.params:
            if parameter.param_type_name == "argument":
                parameter.display_type_rich = lambda **_: ""
    return group


@app.command()
def login(
    file: Path = typer.Argument(..., metavar="FILE", help="The kubeconfig that you got from your administrator."),
    namespace: str = typer.Option("", "--namespace", metavar="NAME", help="Default: the first one in your grant."),
    ca: Path | None = typer.Option(None, "--ca", metavar="FILE", help="The site's own CA, if this machine lacks it."),
    as_json: bool = shared.JSON,
) -> None:
    """Log in with your grant: the kubeconfig from your administrator."""
    from mlops_infra.client.base.login import log_in, stored_password
    from mlops_infra.client.base.session import Session
    from mlops_infra.client.runs.run_logins import renew_logins

    screen = Screen(as_json=as_json)
    earlier_password = stored_password()
    grant = log_in(file, namespace, ca, lambda new: Session(new).verified())
    try:
        if renewed := renew_logins(Session(grant), earlier_password):
            screen.say(f"your runs save with this grant from now on: {', '.join(renewed)}")
    except InfraError as error:
        screen.say(f"your runs keep their earlier grant. {error.brief}")
    text = f"{grant.person} is logged in to {grant.platform}, namespace {grant.namespace}, until {grant.expires[:10]}."
    screen.answer({key: value for key, value in asdict(grant).items() if key != "variables"}, text)


@app.command()
def env(
    powershell: bool = typer.Option(False, "--powershell", help="For PowerShell instead of a POSIX shell."),
    as_json: bool = shared.JSON,
) -> None:
    """Print the variables for MLflow, S3 and kubectl on this machine.

    Example:  eval "$(mlops env)"
    """
    from mlops_infra.client.base.login import current

    variables = current().variables
    lines = (
        "$env:{} = '{}'".format(name, value.replace("'", "''")) if powershell else f"export {name}={shlex.quote(value)}"
        for name, value in variables.items()
    )
    Screen(as_json=as_json).answer(variables, "\n".join(lines))


@app.command()
def docs(
    name: str = typer.Argument("", metavar="PAGE", help="Default: list the pages."),
    install: Path | None = typer.Option(
        None, "--install", metavar="FOLDER", help="Write the page `agents` as a skill, such as into .agents/skills."
    ),
    as_json: bool = shared.JSON,
) -> None:
    """Show a page of the manual. It needs no login.

    \b
    Examples:  mlops docs run
               mlops docs distributed
               mlops docs agents --install .claude/skills
    """
    from mlops_infra.client.cli.skill import install_skill
    from mlops_infra.terminal.manual import show_manual

    if install is None:
        show_manual(name, as_json=as_json)
        return
    file = install_skill(name, install)
    Screen(as_json=as_json).answer({"file": str(file)}, f"The skill is in {file}.")
