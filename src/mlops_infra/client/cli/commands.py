"""The commands of `mlops`. Each imports what it needs when it runs, so that the help stays fast."""

from __future__ import annotations

import os
import secrets
import shlex
from dataclasses import asdict, replace
from pathlib import Path
from typing import Any

import typer

from mlops_infra.client.base.run_options import Options, Priority, seconds_of
from mlops_infra.client.cli import options as shared
from mlops_infra.client.cli import remove_commands, renew_commands, schedule_commands, serve_commands
from mlops_infra.client.cli.screen import Screen
from mlops_infra.errors import Declined, InfraError, UsageError

app = typer.Typer(
    help="""Train and serve models on your team's platform, from the project in the current folder.

    \b
    First, with the file from your administrator:  mlops login ada.kubeconfig
    Then, in a project:                            mlops run -- python train.py
    """,
    rich_markup_mode=None,
    no_args_is_help=True,
    context_settings={"help_option_names": ["-h", "--help"]},
)
app.add_typer(serve_commands.app)
app.add_typer(schedule_commands.app)
app.add_typer(remove_commands.app)
app.add_typer(renew_commands.app)


def command_line() -> Any:
    """Returns the group of all commands. Typer's help would show each argument's type, such as `<list[str]>`."""
    group: Any = typer.main.get_command(app)
    for command in group.commands.values():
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


@app.command(context_settings={"allow_interspersed_args": False})
def run(
    command: list[str] | None = typer.Argument(
        None, metavar="COMMAND", help="As you would type it in the project, or as one line in quotes."
    ),
    name: str = shared.NAME,
    gpus: str | None = shared.GPUS,
    cpus: float | None = shared.CPUS,
    memory: str | None = shared.MEMORY,
    nodes: int | None = typer.Option(
        None, "--nodes", metavar="N", help="Nodes (pods) for distributed training, such as DDP with torchrun."
    ),
    time: str | None = shared.TIME,
    priority: Priority | None = shared.PRIORITY,
    data: list[str] = shared.DATA,
    env: list[str] = shared.ENV,
    secret: list[str] = shared.SECRET,
    env_files: list[str] = shared.ENV_FILE,
    packages: list[str] = shared.WITH,
    python: str = shared.PYTHON,
    as_of: str = shared.AS_OF,
    image: str = shared.IMAGE,
    experiment: str = shared.EXPERIMENT,
    again: str = typer.Option(
        "", "--again", metavar="ID", help="Repeat a run, or the one that made models:/NAME/NUMBER."
    ),
    resume: str = typer.Option(
        "",
        "--resume",
        metavar="ID",
        help="Resume from that run's checkpoints and other files. The command defaults to that run's.",
    ),
    snapshot: str = typer.Option(
        "", "--snapshot", metavar="NAME", help="For --resume: a snapshot from `mlops pull ID --list`."
    ),
    save_limit: str | None = shared.SAVE_LIMIT,
    with_mlops: bool = typer.Option(False, "--with-mlops", help="Let the command use `mlops` and its Python API."),
    each: list[str] = typer.Option(
        [],
        "--each",
        metavar="NAME=VALUES",
        help="Hyperparameter sweep: one run per value (0.1,0.01 or 1..5), which replaces {NAME} (repeatable).",
    ),
    at_most: int | None = typer.Option(
        None, "--at-most", metavar="N", help="Maximum parallel runs of a sweep. Default: 4."
    ),
    every: str | None = typer.Option(
        None, "--every", metavar="CRON", help='Run on a cron schedule, such as "0 3 * * *". Needs --name.'
    ),
    time_zone: str = typer.Option("", "--time-zone", metavar="ZONE", help="For --every. Default: this machine's."),
    deadline: str | None = typer.Option(
        None,
        "--deadline",
        metavar="SPAN",
        help="For --every: the limit on queueing plus running. Default: 24h, or twice --time if that is longer.",
    ),
    keep_last: int | None = typer.Option(
        None,
        "--keep-last",
        metavar="N",
        help="For --every: keep only the files of the last N runs, and of the last successful one.",
    ),
    detach: bool = shared.DETACH,
    dry_run: bool = shared.DRY_RUN,
    as_json: bool = shared.JSON,
) -> int:
    """Run a command on the platform, with this project's files.

    Its log, and what it writes in the project's folder, are kept. The exit code is the command's.

    \b
    Examples:  mlops run --gpus 1 -- python train.py --epochs 3
               mlops run --each lr=0.1,0.01 -- python train.py --lr {lr}
               mlops run --every "0 3 * * *" --name nightly -- ./retrain.sh
    """
    options = Options(
        gpus=gpus, cpus=cpus, memory=memory, nodes=nodes, time=time, priority=priority, save_limit=save_limit,
        data=data, env=shared.variables(env), secrets=secret, packages=packages, python=python, image=image,
        experiment=experiment, name=name, as_of=as_of, env_files=env_files, with_mlops=with_mlops,
    )  # fmt: skip
    if every is None and (time_zone or deadline or keep_last is not None):
        raise UsageError(
            "--keep-last, --time-zone and --deadline are for a schedule", remedy='Add --every "0 3 * * *".'
        )
    if every is not None and (each or at_most):
        raise UsageError("A schedule cannot be a sweep", remedy="Schedule a script that has `mlops run --each …`.")
    if (every is not None or each) and (again or resume or snapshot):
        raise UsageError("--every and --each take a command, and neither --again nor --resume")
    from mlops_infra.client.cli.attached import attend
    from mlops_infra.client.runs.last_run import remember_run
    from mlops_infra.client.runs.sweeps import USUAL_AT_MOST, parse_each

    screen, words = Screen(as_json=as_json), command or []
    client = shared.client(screen)
    if every is not None:
        prepared = client.prepare_schedule(
            words, every, options, time_zone=time_zone, deadline=deadline, keep_last=keep_last
        )
    elif each:
        limit = USUAL_AT_MOST if at_most is None else at_most
        prepared = client.prepare_sweep(words, parse_each(each), options, at_most=limit)
    else:
        prepared = client.prepare_run(words, options, again=again, resume=resume, snapshot=snapshot, at_most=at_most)
    if dry_run:
        screen.objects(prepared.draft())
        return 0
    started = client.start(prepared)
    if started.kind == "schedule" and not detach:
        return schedule_commands.attend_set_up(client, screen, started)
    remember_run(client.session, Path(), started.id)
    return attend(client.session, screen, started, detach=detach)


@app.command()
def notebook(
    id_: str = typer.Argument("", metavar="ID", help="Reconnect to this notebook instead of starting one."),
    name: str = shared.NAME,
    gpus: str | None = shared.GPUS,
    cpus: float | None = shared.CPUS,
    memory: str | None = shared.MEMORY,
    time: str | None = shared.TIME,
    idle: str = typer.Option("1h", "--idle", metavar="SPAN", help="Stop the notebook after this idle time."),
    priority: Priority | None = shared.PRIORITY,
    data: list[str] = shared.DATA,
    env: list[str] = shared.ENV,
    secret: list[str] = shared.SECRET,
    env_files: list[str] = shared.ENV_FILE,
    packages: list[str] = shared.WITH,
    python: str = shared.PYTHON,
    as_of: str = shared.AS_OF,
    image: str = shared.IMAGE,
    experiment: str = shared.EXPERIMENT,
    save_limit: str | None = shared.SAVE_LIMIT,
    port: int = typer.Option(
        0, "--port", min=0, max=65535, show_default=False, metavar="PORT", help="The port on this machine."
    ),
    browser: bool = typer.Option(True, help="Open the browser."),
    detach: bool = shared.DETACH,
    dry_run: bool = shared.DRY_RUN,
    as_json: bool = shared.JSON,
) -> int:
    """Open JupyterLab on the platform, with this project's files.

    `mlops pull` downloads your changes.
    """
    options = Options(
        gpus=gpus, cpus=cpus, memory=memory, time=time, priority=priority, save_limit=save_limit,
        data=data, env=shared.variables(env), secrets=secret, packages=packages, python=python, image=image,
        experiment=experiment, name=name, as_of=as_of, env_files=env_files,
    )  # fmt: skip
    if id_ and (
        any(options.limits().values()) or options.changes_environment or env_files or name or detach or dry_run
    ):
        raise UsageError("A running notebook cannot be changed", remedy=f"mlops notebook {id_}")
    from mlops_infra.client.cli.attached import announce, open_notebook
    from mlops_infra.client.project.defaults import completed
    from mlops_infra.client.runs.last_run import remember_run
    from mlops_infra.client.runs.notebook import COMMAND, PACKAGES, listen
    from mlops_infra.client.runs.runs import find_run, run_of
    from mlops_infra.client.runs.submit import Submission

    idle_seconds, screen = seconds_of(idle, "--idle"), Screen(as_json=as_json)
    session, listener = shared.client(screen).session, listen(port)
    if id_:
        return open_notebook(session, screen, find_run(session, id_), listener, browser=browser)
    options, passed = completed(options, "notebook", Path(), screen.say)
    recipe = replace(options.recipe("notebook", COMMAND), idle=idle_seconds, tags={"mlops.command": "notebook"})
    submission = Submission.of_tree(
        session, recipe, [*PACKAGES, *options.packages], Path(), screen.say, as_of=options.as_of, env_files=passed
    )
    if dry_run:
        screen.objects(submission.draft())
        return 0
    started = run_of(submission.start(more_secrets={"JUPYTER_TOKEN": secrets.token_hex(24)}))
    remember_run(session, Path(), started.id)
    announce(session, screen, started, detach=detach)
    return 0 if detach else open_notebook(session, screen, started, listener, browser=browser)


@app.command()
def ps(
    all_: bool = typer.Option(
        False, "--all", "-a", help="Also show ended runs, the runs of sweeps, data folders, and GPU types and usage."
    ),
    as_json: bool = shared.JSON,
) -> None:
    """List runs, notebooks, schedules and endpoints. Shows why a run is waiting."""
    from mlops_infra.client.base.folders import list_folders
    from mlops_infra.client.base.gpus import gpu_queue
    from mlops_infra.client.runs.runs import all_runs, own_jobs, under_way
    from mlops_infra.client.runs.schedules import list_schedules
    from mlops_infra.client.serving.endpoints import list_endpoints

    screen = Screen(as_json=as_json)
    session = shared.client(screen).session
    jobs = own_jobs(session)
    runs = all_runs(session, jobs)
    if not all_:
        runs = under_way(runs)
    gpus = gpu_queue(session, jobs) if all_ else None
    folders = list_folders(session) if all_ else None
    screen.listing(runs, list_endpoints(session), gpus, list_schedules(session), folders)


@app.command()
def usage(
    days: int = typer.Option(30, "--days", min=1, max=400, metavar="N", help="Number of days, including today (UTC)."),
    as_json: bool = shared.JSON,
) -> None:
    """Show GPU hours, the room for results, and who uses it."""
    from mlops_infra.client.cli.usage import show_usage

    screen = Screen(as_json=as_json)
    show_usage(screen, shared.client(screen).session, days)


@app.command()
def ssh(
    id_: str = typer.Argument(..., metavar="ID", help="A run or notebook."),
    command: list[str] | None = typer.Argument(None, metavar="-- COMMAND", help="Default: a shell."),
    rank: int = typer.Option(0, "--rank", min=0, metavar="N", help="The node rank in a distributed run."),
    config: bool = typer.Option(False, "--config", help="Add a host to ~/.ssh/config, for scp, rsync and editors."),
    stdio: str = typer.Option("", "--stdio", hidden=True),
    as_json: bool = shared.JSON,
) -> int:
    """Open a shell in a run or notebook.

    Example:  mlops ssh ID -- nvidia-smi
    """
    if config and command:
        raise UsageError("--config takes no command")
    if as_json and not config:
        raise UsageError("--json needs --config")
    from mlops_infra.client.runs import ssh as secure_shell
    from mlops_infra.client.runs.runs import find_run

    if stdio:
        os.environ["MLOPS_NAMESPACE"], _, os.environ["MLOPS_HOME"] = stdio.partition(":")
    screen = Screen(as_json=as_json)
    session = shared.client(screen).session
    target = secure_shell.Target(session, find_run(session, id_), rank)
    if config:
        file, host = target.add_to_config(), target.host
        screen.answer({"host": host, "config": str(file)}, f"{file} now has the host {host}. Try: ssh {host}")
        return 0
    pod = target.pod(screen.say)
    return target.pass_through(pod) if stdio else target.open(command or [], screen.say)


@app.command()
def logs(
    name: str | None = typer.Argument(None, metavar="ID | ENDPOINT", help="Default: this project's last run."),
    follows: bool = typer.Option(False, "--follow", "-f", help="Show new lines too. For a run, return its exit code."),
    since: str | None = typer.Option(
        None, "--since", metavar="SPAN", help="For an endpoint: only lines newer than this, such as 10m."
    ),
    tail: int | None = typer.Option(
        None, "--tail", metavar="N", help="Each pod's last N lines. Default for an endpoint without --since: 200."
    ),
    as_json: bool = shared.JSON,
) -> int:
    """Print the log of a run, or that of the replicas of an endpoint."""
    from mlops_infra.client.cli.attached import conclude
    from mlops_infra.client.runs.follow import Follower
    from mlops_infra.client.runs.runs import find_run
    from mlops_infra.client.runs.schedules import find_schedule, newest_run
    from mlops_infra.client.serving.endpoint_logs import ReplicaLogs
    from mlops_infra.client.serving.endpoints import list_endpoints

    if tail is not None and tail < 0:
        raise UsageError("--tail takes a whole number of at least 0")
    seconds = None if since is None else seconds_of(since, "--since")
    screen = Screen(as_json=as_json)
    client = shared.client(screen)
    session = client.session
    name = shared.given_or_last_run(name, client, screen)
    if name in (endpoint.name for endpoint in list_endpoints(session)):
        replicas = ReplicaLogs(session, name, tail=tail, seconds=seconds)
        if follows:
            replicas.follow(lambda pod, line: screen.log(pod, f"[{pod}] {line}\n".encode()), screen.say)
        texts = replicas.read()
        parts = (f"==> {pod} (version {replicas.versions[pod]}) <==\n{text}" for pod, text in texts.items())
        screen.answer({"logs": texts}, "\n".join(parts))
        return 0
    if schedule := find_schedule(session, name):
        name = newest_run(session, schedule)
    if seconds:
        raise UsageError(f"--since is for endpoints, and {name} is not one", remedy=f"mlops logs {name} --tail 100")
    if as_json and not follows:
        screen.answer({"logs": client.logs(name, tail=tail)})
        return 0
    follower = Follower(session, find_run(session, name), screen.log, screen.say)
    screen.has_ranks = follower.run.nodes > 1
    if not follows:
        follower.show_so_far(tail)
        screen.answer(None)
        return 0
    follower.catch_up(tail)
    for _ in follower.steps():
        pass
    return conclude(session, screen, follower.run)


@app.command()
def pull(
    id_: str | None = typer.Argument(None, metavar="ID", help="Default: this project's last run."),
    paths: list[str] | None = typer.Argument(None, metavar="PATH", help="Files or folders from --list. Default: all."),
    lists: bool = typer.Option(False, "--list", help="List the files and the snapshots, and fetch nothing."),
    snapshot: str = typer.Option("", "--snapshot", metavar="NAME", help="A snapshot from --list. Default: the newest."),
    to: Path | None = typer.Option(
        None,
        "--to",
        metavar="FOLDER",
        help="Default: outputs/ID; for a notebook, the project; with --snapshot, outputs/ID-NAME.",
    ),
    overwrite: bool = typer.Option(False, "--overwrite", help="Overwrite local files that differ."),
    as_json: bool = shared.JSON,
) -> int:
    """Fetch the files that a run or a notebook has written.

    It skips the files that are here already, and continues an interrupted download.
    """
    if lists and (to or overwrite):
        raise UsageError("--list fetches nothing", remedy="Leave out --to and --overwrite.")
    from mlops_infra.client.cli.file_listing import show_listing

    screen = Screen(as_json=as_json)
    client = shared.client(screen)
    id_ = shared.given_or_last_run(id_, client, screen)
    if lists:
        show_listing(screen, id_, client.files(id_, paths=paths or (), snapshot=snapshot))
        return 0
    pulled = client.pull(id_, to, paths=paths or (), snapshot=snapshot, overwrite=overwrite, allow_incomplete=True)
    files = [str(path) for path in pulled.files]
    screen.answer({"files": files}, "\n".join(files) or f"{id_} has saved no files.")
    for notice in pulled.notices:
        screen.say(notice)
    return screen.warn(pulled.problem)


@app.command()
def stop(
    names: list[str] = typer.Argument(..., metavar="ID | NAME", help="From `mlops ps`."),
    yes: bool = typer.Option(False, "--yes", "-y", help="Do not ask for confirmation."),
    keep_keys: bool = typer.Option(False, "--keep-keys", help="Keep an endpoint's keys for the next one of its name."),
    as_json: bool = shared.JSON,
) -> int:
    """Stop runs, sweeps or notebooks; remove schedules or endpoints."""
    from mlops_infra.client.cli.attached import report_stopped
    from mlops_infra.client.runs import runs
    from mlops_infra.client.runs.schedules import list_schedules
    from mlops_infra.client.serving.endpoints import keys_secret, list_endpoints

    screen = Screen(as_json=as_json)
    client = shared.client(screen)
    session = client.session
    endpoints, found = [endpoint.name for endpoint in list_endpoints(session) if endpoint.name in names], []
    schedules = [schedule.name for schedule in list_schedules(session) if schedule.name in names]
    for name in [name for name in names if name not in (*endpoints, *schedules)]:
        try:
            found.append(runs.find_run(session, name))
        except InfraError:
            if keys_secret(session, name) is None:
                raise
            endpoints.append(name)
    serious = [f"the endpoint {name}" if keep_keys else f"the endpoint {name} with its keys" for name in endpoints]
    serious += (f"the schedule {name}" for name in schedules)
    serious += (f"{run.person}'s {run.id}" for run in found if run.person != session.login.person and not run.has_ended)
    if serious and not yes:
        if not screen.can_ask:
            raise UsageError(f"This ends {', '.join(serious)}", remedy="Add --yes.")
        if not screen.agrees(f"End {', '.join(serious)}?"):
            raise Declined
    # All get their signal before the first is waited for.
    stopped = [each for run in found for each in runs.stop_with_children(session, run)]
    stopped += (run for name in schedules for run in client.remove_schedule(name))
    states = {run.id: run.state for run in stopped} | dict.fromkeys(schedules, "removed")
    for name in endpoints:
        screen.say(f"removing {name}")
        client.remove(name, keep_keys=keep_keys)
        states[name] = "removed"
    runs.wait_until_saved(session, stopped, screen.say)
    screen.answer(states, "\n".join(f"{name}: {state}" for name, state in states.items()))
    return report_stopped(session, screen, stopped)
