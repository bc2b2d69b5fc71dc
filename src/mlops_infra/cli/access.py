"""`access kubeconfig|client|list|revoke|rotate|apply`."""

from __future__ import annotations

from pathlib import Path
from typing import Literal

import typer

from mlops_infra.cli import flow
from mlops_infra.cli.options import options_of
from mlops_infra.cli.part_group import group
from mlops_infra.errors import ExitCode, InfraError, UsageError

__all__ = ["app"]


app = group("access")


@app.command(epilog="Example:  mlops-infra access kubeconfig --role operator --for ada --expires 12h")
def kubeconfig(
    ctx: typer.Context,
    *,
    name: str = typer.Option(..., "--for", metavar="NAME", help="The person or pipeline that gets it."),
    role: Literal["viewer", "operator", "auditor"] = typer.Option(
        "viewer",
        "--role",
        help="viewer reads its namespaces; operator deploys there, and is the default with --team; "
        "auditor reads all namespaces and the log store.",
    ),
    team: str | None = typer.Option(None, "--team", metavar="NAME", help="Grant the role only in this team."),
    expires: str = typer.Option("30d", "--expires", metavar="SPAN", help="How long it is valid: 10m to 365d."),
    out_file: Path | None = typer.Option(None, "--out", metavar="FILE", help="The file to write (0600)."),
) -> int:
    """Create a kubeconfig for a user, with a role and an expiry.

    The private key is created on this machine and stored only in that file; the cluster signs a certificate for it.
    With `ml` the user also gets logins for MLflow, the registry and S3, as shell variables in FILE.env. Exit 2: these
    services do not know the logins yet. With `workbench` the wheel of `mlops` is written beside FILE.
    """
    from mlops_infra.app.access.grant import Granted
    from mlops_infra.app.access.kubeconfig import GrantAccess
    from mlops_infra.app.access.listing import parse_span
    from mlops_infra.app.change import change
    from mlops_infra.app.platform import Request, open_platform
    from mlops_infra.app.site.grant_record import Grant
    from mlops_infra.client.own_wheel import write_client_wheel
    from mlops_infra.ui.access import client_shape, client_text, granted_shape, granted_text
    from mlops_infra.ui.terminal import as_text, silent

    if team == "":  # an unset variable in a script must not widen the grant
        raise UsageError("--team is empty", remedy="Give the name of one of `teams` in cluster.yaml.")
    if team and (source := ctx.get_parameter_source("role")) and source.name == "DEFAULT":
        role = "operator"
    options, kind = options_of(ctx), GrantAccess(name, role, parse_span(expires), out_file, team or "")
    terminal = flow.terminal_of(options, {Grant: silent, Granted: as_text(granted_text)})
    with open_platform(Request(options.config, options.lab), terminal.ask_secret) as platform:
        done = change(platform, terminal, kind)
        needs_client = platform.cluster.workbench.enabled
    shape = granted_shape(done)
    if needs_client:
        try:
            wheel = write_client_wheel(done.path.parent)
        except InfraError as error:
            # The grant exists by now, so its result must still be reported.
            terminal.show(error)
        else:
            terminal.out.text(client_text(wheel))
            shape |= client_shape(wheel)
    if problem := next((one.problem for one in done.logins if one.problem), None):
        terminal.show(problem)
    terminal.out.answer(shape)
    return ExitCode.CHANGES if problem else ExitCode.DONE


@app.command(epilog="Example:  mlops-infra access client --out ~/for-the-team")
def client(
    ctx: typer.Context,
    *,
    folder: Path = typer.Option(Path(), "--out", metavar="FOLDER", help="Where to write it."),
) -> int:
    """Write a wheel that installs only `mlops`.

    It has the release of this mlops-infra. Give it to your users after an upgrade. It needs no cluster.yaml.
    """
    from mlops_infra.client.own_wheel import write_client_wheel
    from mlops_infra.ui.access import client_shape, client_text

    out = flow.output_of(options_of(ctx))
    wheel = write_client_wheel(folder)
    out.text(client_text(wheel))
    out.answer(client_shape(wheel))
    return ExitCode.DONE


@app.command("list")
def list_(ctx: typer.Context) -> int:
    """List who has access, with which role, and until when."""
    from mlops_infra.app.access.listing import read_register
    from mlops_infra.ui.access import register_shape, register_text

    flow.show(options_of(ctx), read_register, register_text, register_shape)
    return ExitCode.DONE


@app.command(epilog="Examples:  mlops-infra access revoke ada  |  mlops-infra access revoke --expired")
def revoke(
    ctx: typer.Context,
    wanted: list[str] = typer.Argument(None, metavar="NAME|ID", help="All access of a person, or one grant by its id."),
    expired: bool = typer.Option(False, "--expired", help="Remove grants that have expired."),
    stop_runs: bool = typer.Option(False, "--stop-runs", help="Also stop the runs of the named people and grants."),
) -> int:
    """Revoke access at once.

    The certificate itself stays valid until it expires, but its user has no rights. It names the unfinished runs of
    these grants, and asks whether to stop them; --yes stops none. Exit 2: another binding still grants rights to
    one of these users, an ML service is down and may still know their logins, or --stop-runs could not list the runs.
    """
    from mlops_infra.app.access.grant import Revoked
    from mlops_infra.app.access.revoke import Revocation, Revoke
    from mlops_infra.app.change import change
    from mlops_infra.app.platform import open_platform
    from mlops_infra.ui.access import revocation_text, revoked_shape, revoked_text
    from mlops_infra.ui.terminal import as_note, as_text

    if not wanted and not expired:
        raise UsageError(
            "no name or id given", remedy="Give a name or an id from `mlops-infra access list`, or --expired."
        )
    options = options_of(ctx)
    terminal = flow.terminal_of(options, {Revocation: as_note(revocation_text), Revoked: as_text(revoked_text)})
    with open_platform(flow.request_of(options), terminal.ask_secret) as platform:
        done = change(platform, terminal, Revoke(tuple(wanted or ()), expired, stops_runs=stop_runs))
    if done.problem:
        terminal.show(done.problem)
    terminal.out.answer(revoked_shape(done))
    has_missed_runs = stop_runs and done.runs is None
    return ExitCode.CHANGES if done.rights_left or done.problem or has_missed_runs else ExitCode.DONE


@app.command(epilog="Example:  mlops-infra access revoke ada && mlops-infra access rotate --team vision")
def rotate(
    ctx: typer.Context,
    *,
    team: str | None = typer.Option(None, "--team", metavar="NAME", help="One of `teams`. Default: outside the teams."),
    withdraw_keys: bool = typer.Option(
        False, "--withdraw-keys", help="The old keys of endpoints stop working at once, also for their callers."
    ),
) -> int:
    """Replace the keys and logins that a former user knows.

    These are the login of served models, the keys of endpoints, and the tokens of service accounts. Endpoints restart
    without downtime. Shows what it replaces, and asks. Exit 2: it has named something that it could not replace.
    """
    from mlops_infra.addons.workbench.rotation import Rotate, Rotated, Rotation
    from mlops_infra.addons.workbench.rotation_view import rotated_shape, rotated_text, rotation_text
    from mlops_infra.app.platform import Proposal
    from mlops_infra.ui.terminal import as_text, silent
    from mlops_infra.ui.up import run_views

    if team == "":
        raise UsageError("--team is empty", remedy="Give the name of one of `teams` in cluster.yaml.")
    options = options_of(ctx)
    # The plans of its two runs of `up` have only the Secrets of the logins, which the question has named.
    views = {**run_views(), Proposal: silent, Rotation: as_text(rotation_text), Rotated: as_text(rotated_text)}
    terminal = flow.terminal_of(options, views)
    return flow.apply(flow.request_of(options), terminal, Rotate(team or "", withdraw_keys), rotated_shape).exit_code
