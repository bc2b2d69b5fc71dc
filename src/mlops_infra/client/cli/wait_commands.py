"""The command `mlops wait`."""

from __future__ import annotations

import typer

from mlops_infra.client.base.run_options import seconds_of
from mlops_infra.client.cli import options as shared
from mlops_infra.client.cli.screen import Screen
from mlops_infra.errors import ExitCode

app = typer.Typer()


@app.command()
def wait(
    names: list[str] | None = typer.Argument(None, metavar="ID", help="Default: this project's last run."),
    timeout: str | None = typer.Option(
        None, "--timeout", metavar="SPAN", help="Stop waiting after this time, such as 9m. The runs continue."
    ),
    as_json: bool = shared.JSON,
) -> int:
    """Wait for runs, sweeps or releases, and print a short report on each.

    The exit code is 0 if all have finished, 1 if one has not or is unknown, and 75 after the timeout.

    Example:  mlops wait ID --timeout 9m
    """
    from mlops_infra.client.cli.reports import show_outcomes
    from mlops_infra.client.runs.reports import end_of_log, is_settled, reports_of, wait_for_all
    from mlops_infra.client.runs.runs import find_run

    seconds = None if timeout is None else seconds_of(timeout, "--timeout")
    screen = Screen(as_json=as_json)
    client = shared.client(screen)
    session = client.session
    given: list[str | None] = [*names] if names else [None]
    runs = [find_run(session, shared.given_or_last_run(name, client, screen)) for name in given]
    reports = reports_of(session, wait_for_all(session, runs, seconds))
    runs = [report.run for report in reports]
    timed_out = not all(map(is_settled, runs))
    show_outcomes(screen, reports, [end_of_log(session.tracking, run) for run in runs], timed_out=timed_out)
    if timed_out:
        screen.say(f"not all have ended within {timeout}, and they continue. To wait longer, repeat this command.")
        return ExitCode.TIMED_OUT
    return ExitCode.DONE if all(run.state == "finished" for run in runs) else ExitCode.FAILED
