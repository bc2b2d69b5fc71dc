"""`up`: make the platform match cluster.yaml."""

from __future__ import annotations

from pathlib import Path

import typer

from mlops_infra.cli.flow import converge
from mlops_infra.cli.options import options_of

app = typer.Typer()


@app.command(epilog="Examples:  mlops-infra up  |  mlops-infra up --yes --limit lb-1  |  mlops-infra up plan.json")
def up(  # noqa: PLR0917 - Typer reads options from parameters
    ctx: typer.Context,
    plan: Path | None = typer.Argument(
        None, help="A plan from `plan --out`: exactly this one is applied, without a question."
    ),
    adopt: bool = typer.Option(False, "--adopt", help="Take over a cluster that mlops-infra did not build."),
    replace: list[str] = typer.Option(
        [], "--replace", metavar="HOST", help="Replace a configuration that mlops-infra did not write (repeatable)."
    ),
    allow_readdress: bool = typer.Option(False, "--allow-readdress", help="Allow Services to lose their address."),
    allow_log_loss: bool = typer.Option(False, "--allow-log-loss", help="Allow a log store to be deleted."),
    allow_data_loss: bool = typer.Option(
        False, "--allow-data-loss", help="Allow claims, namespaces and CRDs to be deleted."
    ),
    no_smoke: bool = typer.Option(False, "--no-smoke", help="Skip the smoke test."),
) -> int:
    """Make the platform match cluster.yaml.

    Shows the plan and asks, unless --yes. Then applies it, checks each change, and runs a smoke test if anything
    changed. After a failure run it again: it continues where it stopped.

    Exit codes: 0 done, 1 failed, 2 done but the smoke test fails, 3 done on some hosts or a problem remains, 4 no host
    was reachable.
    """
    return converge(
        options_of(ctx),
        saved=plan,
        adopt=adopt,
        replace=replace,
        allow_readdress=allow_readdress,
        allow_log_loss=allow_log_loss,
        allow_data_loss=allow_data_loss,
        smoke=not no_smoke,
    )
