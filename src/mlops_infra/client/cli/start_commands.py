"""The commands that start work: `mlops run` and `mlops notebook`."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import typer

from mlops_infra.client.base.run_options import Options, Priority, seconds_of
from mlops_infra.client.cli import options as shared
from mlops_infra.client.cli import schedule_commands
from mlops_infra.client.cli.screen import Screen
from mlops_infra.errors import UsageError

app = typer.Typer()
_NEED_INPUT = ("sh", "bash", "zsh", "fish", "python", "python3", "ipython")
"""Without arguments these do nothing but read commands."""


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
    overwrite: bool = typer.Option(
        False, "--overwrite", help="For --resume: if both you and that run have changed a file, use yours."
    ),
    save_limit: str | None = shared.SAVE_LIMIT,
    with_mlops: bool = typer.Option(False, "--with-mlops", help="Let the command use `mlops` and its Python API."),
    allow_oom_kills: bool | None = typer.Option(
        None,
        "--allow-oom-kills/--no-allow-oom-kills",
        show_default=False,
        help="Do not fail the run when the kernel kills one of its processes for memory: for programs that retry.",
    ),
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
    interactive: bool = typer.Option(
        False, "--interactive", "-i", help="Pass standard input, with a terminal if there is one: for pdb or a shell."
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
        allow_oom_kills=allow_oom_kills,
    )  # fmt: skip
    if every is None and (time_zone or deadline or keep_last is not None):
        raise UsageError(
            "--keep-last, --time-zone and --deadline are for a schedule", remedy='Add --every "0 3 * * *".'
        )
    if every is not None and (each or at_most):
        raise UsageError("A schedule cannot be a sweep", remedy="Schedule a script that has `mlops run --each …`.")
    if (every is not None or each) and (again or resume or snapshot or overwrite):
        raise UsageError("--every and --each take a command, and neither --again nor --resume")
    if interactive and (detach or each or every is not None):
        raise UsageError("-i needs you to stay attached, and so excludes --detach, --each and --every")
    if not interactive and command and len(command) == 1 and Path(command[0]).name in _NEED_INPUT:
        remedy = f"Add -i, as in: mlops run -i -- {command[0]}"
        raise UsageError(f"{command[0]} would end at once, because a run has no standard input", remedy=remedy)
    from mlops_infra.client.cli.attached import attend, attend_with_input
    from mlops_infra.client.runs.input_sender import has_waiting_input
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
        prepared = client.prepare_run(
            words, options, again=again, resume=resume, snapshot=snapshot, at_most=at_most, overwrite=overwrite
        )
    prepared.choose_input(is_passed=interactive)
    if dry_run:
        screen.objects(prepared.draft())
        return 0
    started = client.start(prepared)
    if not interactive and has_waiting_input():
        screen.say("standard input has data, which the run does not get. To pass it, add -i.")
    if started.kind == "schedule" and not detach:
        return schedule_commands.attend_set_up(client, screen, started)
    remember_run(client.session, Path(), started.id)
    if interactive:
        return attend_with_input(client.session, screen, started)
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
    port: int = shared.PORT,
    browser: bool = shared.BROWSER,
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
    import secrets

    from mlops_infra.client.cli.attached import announce, open_notebook
    from mlops_infra.client.project.defaults import completed
    from mlops_infra.client.runs.last_run import remember_run
    from mlops_infra.client.runs.notebook import COMMAND, PACKAGES, listen
    from mlops_infra.client.runs.prepare import submission_of_tree
    from mlops_infra.client.runs.runs import find_run, run_of

    idle_seconds, screen = seconds_of(idle, "--idle"), Screen(as_json=as_json)
    session = shared.client(screen).session
    with listen(port) as listener:
        if id_:
            return open_notebook(session, screen, find_run(session, id_), listener, browser=browser)
        options, passed = completed(options, "notebook", Path(), screen.say)
        recipe = replace(options.recipe("notebook", COMMAND), idle=idle_seconds, tags={"mlops.command": "notebook"})
        submission = submission_of_tree(
            session, recipe, [*PACKAGES, *options.packages], Path(), screen.say, as_of=options.as_of, env_files=passed
        )
        if dry_run:
            screen.objects(submission.draft())
            return 0
        started = run_of(submission.start(more_secrets={"JUPYTER_TOKEN": secrets.token_hex(24)}))
        remember_run(session, Path(), started.id)
        announce(session, screen, started, detach=detach)
        return 0 if detach else open_notebook(session, screen, started, listener, browser=browser)
