"""The commands for work that has started: `mlops ps`, `usage`, `ssh`, `open`, `logs`, `pull` and `stop`."""

from __future__ import annotations

import os
from dataclasses import asdict
from pathlib import Path

import typer

from mlops_infra.client.base.run_options import seconds_of
from mlops_infra.client.cli import options as shared
from mlops_infra.client.cli.screen import Screen
from mlops_infra.errors import InfraError, UsageError

app = typer.Typer()


# For a declared argument typer would import pydantic, which takes a fifth of this command's time.
@app.command(context_settings={"allow_extra_args": True}, options_metavar="[OPTIONS] [ID...]")
def ps(
    context: typer.Context,
    all_: bool = typer.Option(
        False,
        "--all",
        "-a",
        help="Also show the last day's finished and failed runs (not stopped ones), sweeps' runs, folders and GPUs.",
    ),
    as_json: bool = shared.JSON,
) -> None:
    """List runs, notebooks, schedules and endpoints. Shows each run's load, or why it is waiting.

    `mlops ps ID...` shows or compares these runs, with their parameters and metrics.
    """
    from mlops_infra.client.cli.listing import show_all, show_under_way

    if context.args:
        from mlops_infra.client.cli.reports import show_comparison

        if all_:
            raise UsageError("--all takes no ids")
        screen = Screen(as_json=as_json)
        show_comparison(screen, shared.client(screen).reports(context.args))
        return
    show = show_all if all_ else show_under_way
    show(Screen(as_json=as_json), shared.session())


@app.command()
def usage(
    days: int = typer.Option(30, "--days", min=1, max=400, metavar="N", help="Number of days, including today (UTC)."),
    as_json: bool = shared.JSON,
) -> None:
    """Show GPU hours, and storage usage by person and run."""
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


@app.command("open")
def open_port(
    id_: str = typer.Argument(..., metavar="ID", help="A run or notebook."),
    port: int = typer.Argument(..., min=1, max=65535, metavar="PORT", help="The port on which its server listens."),
    local_port: int = typer.Option(
        0,
        "--port",
        min=0,
        max=65535,
        show_default=False,
        metavar="PORT",
        help="The port on this machine. Default: the same, or else any free one.",
    ),
    rank: int = typer.Option(0, "--rank", min=0, metavar="N", help="The node rank in a distributed run."),
    browser: bool = shared.BROWSER,
    as_json: bool = shared.JSON,
) -> None:
    """Forward a port of a run or notebook to this machine, for TensorBoard and the like.

    Example:  mlops open ID 6006
    """
    import webbrowser

    from mlops_infra.client.runs.open_port import OpenPort
    from mlops_infra.client.runs.runs import find_run

    screen = Screen(as_json=as_json)
    session = shared.client(screen).session
    opened = OpenPort(session, find_run(session, id_), port, rank=rank, local_port=local_port)

    def announce() -> None:
        screen.say(f"forwarding port {port} of {opened.run.id}. Ctrl-C ends only that, and not the {opened.run.kind}.")
        screen.answer({**asdict(opened.run), "url": opened.url}, opened.url)
        if browser:
            webbrowser.open(opened.url)

    opened.keep_open(announce, screen.say)
    screen.say(f"{opened.run.id} has ended, so its port is closed")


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
        titles = {pod: f"{pod} (version {version})" for pod, version in replicas.versions.items()}
        parts = (f"==> {titles.get(pod, pod)} <==\n{text}" for pod, text in texts.items())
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
    unsaved: bool = typer.Option(
        False,
        "--unsaved",
        help="Fetch what the run has left unsaved on its node instead, to outputs/ID-unsaved. Only for operators.",
    ),
    as_json: bool = shared.JSON,
) -> int:
    """Fetch the files that a run or a notebook has written.

    It skips the files that are here already, and continues an interrupted download of saved files.
    """
    if lists and (to or overwrite):
        raise UsageError("--list fetches nothing", remedy="Leave out --to and --overwrite.")
    if unsaved and snapshot:
        raise UsageError("Unsaved files are in no snapshot", remedy="Leave out --snapshot or --unsaved.")
    from mlops_infra.client.cli.file_listing import show_listing

    screen = Screen(as_json=as_json)
    client = shared.client(screen)
    id_ = shared.given_or_last_run(id_, client, screen)
    if lists and unsaved:
        show_listing(screen, id_, client.unsaved_files(id_, paths=paths or ()))
        return 0
    if lists:
        show_listing(screen, id_, client.files(id_, paths=paths or (), snapshot=snapshot))
        return 0
    if unsaved:
        pulled = client.pull_unsaved(id_, to, paths=paths or (), overwrite=overwrite, allow_incomplete=True)
    else:
        pulled = client.pull(id_, to, paths=paths or (), snapshot=snapshot, overwrite=overwrite, allow_incomplete=True)
    files = [str(path) for path in pulled.files]
    nothing = "No file was fetched." if pulled.notices else f"{id_} has saved no files."
    screen.answer({"files": files}, "\n".join(files) or nothing)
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
        listed = ", ".join(serious)
        screen.confirm(f"End {listed}?", UsageError(f"This ends {listed}", remedy="Add --yes."))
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
