"""The commands of `mlops`. Each imports what it needs when it runs, so that the help stays fast."""

from __future__ import annotations

import os
import secrets
import shlex
from dataclasses import asdict
from pathlib import Path
from typing import Any

import typer

from mlops_infra.client import options as shared
from mlops_infra.client import serve_commands
from mlops_infra.client.screen import Screen
from mlops_infra.errors import Declined, InfraError, UsageError

app = typer.Typer(
    help="Train and serve models on your team's platform, from the project in the current folder.",
    add_completion=False,
    rich_markup_mode=None,
    no_args_is_help=True,
    context_settings={"help_option_names": ["-h", "--help"]},
)
app.add_typer(serve_commands.app)


@app.command()
def login(
    file: Path = typer.Argument(..., help="The kubeconfig that you got from who runs the platform."),
    namespace: str = typer.Option("", "--namespace", metavar="NAME", help="Where to work. Default: the grant's first."),
    ca: Path | None = typer.Option(None, "--ca", metavar="FILE", help="The site's own CA, if this machine lacks it."),
    as_json: bool = shared.JSON,
) -> None:
    """Check your grant, and keep it for the other commands."""
    from mlops_infra.client.login import log_in
    from mlops_infra.client.session import Session
    from mlops_infra.client.submit import renew_logins

    done, screen = log_in(file, namespace, ca, lambda new: Session(new).verified()), Screen(as_json=as_json)
    try:
        if renewed := renew_logins(Session(done)):
            screen.say(f"your runs save with this grant from now on: {', '.join(renewed)}")
    except InfraError as error:
        screen.say(f"your runs keep their earlier grant. {error.brief}")
    text = f"{done.person} is logged in to {done.platform}, namespace {done.namespace}, until {done.expires[:10]}."
    screen.answer({key: value for key, value in asdict(done).items() if key != "variables"}, text)


@app.command()
def env(
    powershell: bool = typer.Option(False, "--powershell", help="For PowerShell instead of a POSIX shell."),
    as_json: bool = shared.JSON,
) -> None:
    """Print the variables for MLflow, S3 and kubectl on this machine.

    Example:  eval "$(mlops env)"
    """
    from mlops_infra.client.login import current

    variables = current().variables
    lines = (
        "$env:{} = '{}'".format(name, value.replace("'", "''")) if powershell else f"export {name}={shlex.quote(value)}"
        for name, value in variables.items()
    )
    Screen(as_json=as_json).answer(variables, "\n".join(lines))


@app.command(context_settings={"allow_interspersed_args": False})
def run(
    command: list[str] | None = typer.Argument(None, metavar="COMMAND..."),
    gpus: int | None = shared.GPUS,
    cpus: float | None = shared.CPUS,
    memory: str | None = shared.MEMORY,
    nodes: int | None = typer.Option(
        None, "--nodes", min=1, metavar="N", help="Copies that start together, for torchrun."
    ),
    time: str | None = shared.TIME,
    priority: shared.Priority | None = shared.PRIORITY,
    data: list[str] = shared.DATA,
    env: list[str] = shared.ENV,
    secret: list[str] = shared.SECRET,
    packages: list[str] = shared.WITH,
    python: str = shared.PYTHON,
    image: str = shared.IMAGE,
    experiment: str = shared.EXPERIMENT,
    again: str = typer.Option(
        "", "--again", metavar="ID", help="Repeat a run, or the one that made models:/NAME/NUMBER."
    ),
    resume: str = typer.Option(
        "", "--resume", metavar="ID", help="Start with that run's files. Without a command, go on with its own."
    ),
    save_limit: str | None = shared.SAVE_LIMIT,
    detach: bool = shared.DETACH,
    dry_run: bool = shared.DRY_RUN,
    as_json: bool = shared.JSON,
) -> int:
    """Run a command on the platform, with this project's files.

    Its log, and what it writes in the project's folder, are kept. The exit code is the command's.

    Example:  mlops run --gpus 1 -- python train.py --epochs 3
    """
    sizes: dict[str, Any] = shared.sizes(gpus, cpus, memory, time, priority) | ({"nodes": nodes} if nodes else {})
    sizes |= shared.save_limit(save_limit)
    around = shared.surroundings(env, secret, image, python, packages)
    around["data"] = shared.data_sets(data)
    is_changed = packages or experiment or any(around.values())
    if again and resume:
        raise UsageError("--again and --resume exclude each other", remedy=f"To go on: mlops run --resume {resume}")
    if again and (command or is_changed):
        raise UsageError(
            "--again repeats a run as it was", remedy="Change only its GPUs, CPUs, memory, nodes, time or priority."
        )
    if resume and is_changed and not command:
        remedy = "Change only its GPUs, CPUs, memory, nodes, time or priority, or give the command too."
        raise UsageError("--resume without a command goes on with the run as it was", remedy=remedy)
    if command and command[0].endswith(".py") and "/" not in command[0] and Path(command[0]).is_file():
        raise UsageError(f"{command[0]} is no command", remedy=f"Put `python` before it: python {shlex.join(command)}")
    if not (again or resume or command):
        raise UsageError("There is no command to run", remedy="mlops run -- python train.py")
    from mlops_infra.client.attached import announce, conclude, follow
    from mlops_infra.client.follow import Follower
    from mlops_infra.client.objects import Recipe
    from mlops_infra.client.runs import find_run, run_of
    from mlops_infra.client.submit import Submission

    session, screen = shared.session(), Screen(as_json=as_json)
    earlier = find_run(session, again or resume) if again or resume else None
    if earlier and not command:
        new = Submission.again(session, earlier, sizes, screen.say)
    else:
        asked = Recipe(command=command or [], experiment=experiment, **sizes, **around)
        new = Submission.of_tree(session, asked, packages, screen.say)
    if earlier and resume:
        new.resume(earlier, has_own_limit=save_limit is not None)
    if dry_run:
        screen.objects(new.draft())
        return 0
    started, screen.has_ranks = run_of(new.start()), new.recipe.nodes > 1
    announce(session, screen, started, detach=detach)
    return (
        0 if detach else conclude(session, screen, follow(Follower(session, started, screen.log, screen.say), screen))
    )


@app.command()
def notebook(
    id_: str = typer.Argument("", metavar="[ID]", help="Return to this notebook instead of starting one."),
    gpus: int | None = shared.GPUS,
    cpus: float | None = shared.CPUS,
    memory: str | None = shared.MEMORY,
    time: str | None = shared.TIME,
    idle: str = typer.Option("1h", "--idle", metavar="SPAN", help="It ends after this time without use."),
    priority: shared.Priority | None = shared.PRIORITY,
    data: list[str] = shared.DATA,
    env: list[str] = shared.ENV,
    secret: list[str] = shared.SECRET,
    packages: list[str] = shared.WITH,
    python: str = shared.PYTHON,
    image: str = shared.IMAGE,
    experiment: str = shared.EXPERIMENT,
    save_limit: str | None = shared.SAVE_LIMIT,
    port: int = typer.Option(0, "--port", min=0, max=65535, show_default=False, help="The port on this machine."),
    browser: bool = typer.Option(True, help="Open the browser."),
    detach: bool = shared.DETACH,
    dry_run: bool = shared.DRY_RUN,
    as_json: bool = shared.JSON,
) -> int:
    """Open JupyterLab on the platform, with this project's files.

    `mlops pull` brings your changes home.
    """
    fields = shared.sizes(gpus, cpus, memory, time, priority) | shared.surroundings(
        env, secret, image, python, packages
    )
    fields |= shared.save_limit(save_limit)
    fields["data"] = shared.data_sets(data)
    if id_ and (any(fields.values()) or packages or detach or dry_run):
        raise UsageError("A notebook that runs cannot be changed", remedy=f"mlops notebook {id_}")
    from mlops_infra.client.attached import announce, open_notebook
    from mlops_infra.client.notebook import COMMAND, PACKAGES, listen
    from mlops_infra.client.objects import Recipe
    from mlops_infra.client.runs import find_run, run_of
    from mlops_infra.client.submit import Submission

    fields |= {"idle": shared.seconds_of(idle, "--idle"), "tags": {"mlops.command": "notebook"}}
    session, screen, listener = shared.session(), Screen(as_json=as_json), listen(port)
    if id_:
        return open_notebook(session, screen, find_run(session, id_), listener, browser=browser)
    asked = Recipe(kind="notebook", command=COMMAND, experiment=experiment, **fields)
    new = Submission.of_tree(session, asked, [*PACKAGES, *packages], screen.say)
    if dry_run:
        screen.objects(new.draft())
        return 0
    started = run_of(new.start(more_secrets={"JUPYTER_TOKEN": secrets.token_hex(24)}))
    announce(session, screen, started, detach=detach)
    return 0 if detach else open_notebook(session, screen, started, listener, browser=browser)


@app.command()
def ps(
    all_: bool = typer.Option(
        False, "--all", "-a", help="Also the ended runs of the last day, and the GPUs of all teams."
    ),
    as_json: bool = shared.JSON,
) -> None:
    """List runs, notebooks and endpoints, and say why a run waits."""
    from mlops_infra.client.gpus import gpu_queue
    from mlops_infra.client.runs import all_runs, own_jobs
    from mlops_infra.client.serve import list_endpoints

    session = shared.session()
    jobs = own_jobs(session)
    runs = [one for one in all_runs(session, jobs) if all_ or not one.has_ended]
    Screen(as_json=as_json).listing(runs, list_endpoints(session), gpu_queue(session, jobs) if all_ else None)


@app.command()
def usage(
    days: int = typer.Option(30, "--days", min=1, max=400, help="Today (in UTC) and the days before it."),
    as_json: bool = shared.JSON,
) -> None:
    """Show held and used GPU hours, by team and person."""
    from mlops_infra.client.gpus import gpu_hours

    Screen(as_json=as_json).usage(*gpu_hours(shared.session(), days))


@app.command()
def ssh(
    id_: str = typer.Argument(..., metavar="ID"),
    command: list[str] | None = typer.Argument(None, metavar="[-- COMMAND...]"),
    rank: int = typer.Option(0, "--rank", min=0, metavar="N", help="Which copy of a run with --nodes."),
    config: bool = typer.Option(False, "--config", help="Add a host to ~/.ssh/config, for scp, rsync and editors."),
    stdio: str = typer.Option("", "--stdio", hidden=True),
    as_json: bool = shared.JSON,
) -> int:
    """Open a shell in a run or notebook.

    Example:  mlops ssh ID -- nvidia-smi
    """
    if command if config else as_json:
        raise UsageError("--config takes no command" if config else "--json needs --config")
    from mlops_infra.client import ssh as secure_shell
    from mlops_infra.client.runs import find_run

    if stdio:
        os.environ["MLOPS_NAMESPACE"], _, os.environ["MLOPS_HOME"] = stdio.partition(":")
    session, screen = shared.session(), Screen(as_json=as_json)
    target = secure_shell.Target(session, find_run(session, id_), rank)
    if config:
        file, host = target.add_to_config(), target.host
        screen.answer({"host": host, "config": str(file)}, f"{file} now has the host {host}. Try: ssh {host}")
        return 0
    pod = target.pod(screen.say)
    return target.pass_through(pod) if stdio else target.open(command or [], screen.say)


@app.command()
def logs(
    name: str = typer.Argument(..., metavar="ID | ENDPOINT"),
    follows: bool = typer.Option(False, "--follow", "-f", help="Follow a run to its end, and return its exit code."),
    as_json: bool = shared.JSON,
) -> int:
    """Print the log of a run, or the last lines of an endpoint."""
    from mlops_infra.client.attached import conclude
    from mlops_infra.client.follow import Follower
    from mlops_infra.client.runs import find_run
    from mlops_infra.client.serve import list_endpoints, replica_logs

    session, screen = shared.session(), Screen(as_json=as_json)
    if name in (one.name for one in list_endpoints(session)):
        if follows:
            raise UsageError("Only the log of a run can be followed", remedy=f"mlops logs {name}")
        texts = replica_logs(session, name)
        screen.answer({"logs": texts}, "\n".join(f"==> {pod} <==\n{text}" for pod, text in texts.items()))
        return 0
    parts: dict[str, bytearray] = {}
    show = screen.log if follows or not as_json else lambda pod, data: parts.setdefault(pod, bytearray()).extend(data)
    follower = Follower(session, find_run(session, name), show, screen.say)
    screen.has_ranks = follower.run.nodes > 1
    if follows:
        follower.show_stored()
        for _ in follower.steps():
            pass
        return conclude(session, screen, follower.run)
    follower.show_so_far()
    screen.answer({"logs": {pod: data.decode(errors="replace") for pod, data in parts.items()}})
    return 0


@app.command()
def pull(
    id_: str = typer.Argument(..., metavar="ID"),
    to: Path | None = typer.Option(
        None, "--to", metavar="FOLDER", help="Default: outputs/ID; for a notebook, the project."
    ),
    overwrite: bool = typer.Option(False, "--overwrite", help="Replace files that have other content here."),
    as_json: bool = shared.JSON,
) -> int:
    """Fetch the files that a run or a notebook has written."""
    from mlops_infra.client.pull import pull as fetch
    from mlops_infra.client.runs import find_run, notes_by_run, wait_until_saved
    from mlops_infra.client.saved import unsaved_error

    session, screen = shared.session(), Screen(as_json=as_json)
    run = find_run(session, id_)
    if run.has_ended:
        wait_until_saved(session, [run], screen.say)
    notes = notes_by_run(session).get(run.id, [])
    pulled = fetch(session, run, to, overwrite=overwrite)
    files = [str(path) for path in pulled.files]
    screen.answer({"files": files}, "\n".join(files) or f"{id_} has saved no files.")
    for text in filter(None, (pulled.kept.age(), pulled.kept.left_out())):
        screen.say(text)
    return screen.warn(unsaved_error(run, notes, pulled.loss()))


@app.command()
def stop(
    names: list[str] = typer.Argument(..., metavar="ID | ENDPOINT..."),
    yes: bool = typer.Option(False, "--yes", "-y", help="Do not ask before an endpoint or another person's run ends."),
    as_json: bool = shared.JSON,
) -> int:
    """Stop runs and notebooks, or remove endpoints."""
    from mlops_infra.client import runs
    from mlops_infra.client.saved import after_stop
    from mlops_infra.client.serve import list_endpoints, remove

    session, screen = shared.session(), Screen(as_json=as_json)
    endpoints = [one.name for one in list_endpoints(session) if one.name in names]
    found = [runs.find_run(session, name) for name in names if name not in endpoints]
    serious = [f"the endpoint {name} with its key" for name in endpoints]
    serious += (f"{one.person}'s {one.id}" for one in found if one.person != session.login.person and not one.has_ended)
    if serious and not yes:
        if not screen.can_ask:
            raise UsageError(f"This ends {', '.join(serious)}", remedy="Add --yes.")
        if not screen.agrees(f"End {', '.join(serious)}?"):
            raise Declined
    stopped = [runs.stop(session, run) for run in found]
    states = {run.id: run.state for run in stopped}
    for name in endpoints:
        remove(session, name)
        states[name] = "removed"
    runs.wait_until_saved(session, found, screen.say)
    screen.answer(states, "\n".join(f"{name}: {state}" for name, state in states.items()))
    code = 0
    for run in (run for run in stopped if run.kind != "release"):
        kept, error = after_stop(session, run)
        if kept:
            screen.say(kept)
        code = screen.warn(error) or code
    return code
