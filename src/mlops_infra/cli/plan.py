"""`plan`: what `up` would change, and why."""

from __future__ import annotations

from pathlib import Path

import typer

from mlops_infra.cli import flow
from mlops_infra.cli.options import options_of

app = typer.Typer()


@app.command(epilog="Examples:  mlops-infra plan  |  mlops-infra plan --json  |  mlops-infra plan --out plan.json")
def plan(  # noqa: PLR0917 - Typer reads options from parameters
    ctx: typer.Context,
    out: Path | None = typer.Option(None, "--out", "-o", help="Save the plan for `up FILE`.", metavar="FILE"),
    adopt: bool = typer.Option(False, "--adopt", help="Take over a cluster that mlops-infra did not build."),
    replace: list[str] = typer.Option(
        [], "--replace", metavar="HOST", help="Replace a configuration that mlops-infra did not write (repeatable)."
    ),
    allow_readdress: bool = typer.Option(False, "--allow-readdress", help="Allow Services to lose their address."),
    allow_log_loss: bool = typer.Option(False, "--allow-log-loss", help="Allow a log store to be deleted."),
    allow_data_loss: bool = typer.Option(
        False, "--allow-data-loss", help="Allow claims, namespaces and CRDs to be deleted."
    ),
) -> int:
    """Show what `up` would change on each host, and why. Changes nothing.

    Exit codes: 0 nothing to do, 2 changes pending, 3 some hosts could not be checked, 4 no host was reachable.
    """
    return flow.plan(
        options_of(ctx),
        out_file=out,
        adopt=adopt,
        replace=replace,
        allow_readdress=allow_readdress,
        allow_log_loss=allow_log_loss,
        allow_data_loss=allow_data_loss,
    )
