"""`up`: make the platform match cluster.yaml."""

from __future__ import annotations

from pathlib import Path

import typer

from mlops_infra.cli.allow import Allowed, allowing
from mlops_infra.cli.flow import converge
from mlops_infra.cli.options import options_of
from mlops_infra.cli.parts import ONLY, selected

app = typer.Typer()


@app.command(epilog="Examples:  mlops-infra up  |  mlops-infra up --yes --limit lb-1  |  mlops-infra up plan.json")
@allowing()
def up(
    ctx: typer.Context,
    plan: Path | None = typer.Argument(
        None, help="A plan from `plan --out`: exactly this one is applied, without confirmation."
    ),
    *,
    only: list[str] = ONLY,
    allowed: Allowed,
    no_smoke: bool = typer.Option(False, "--no-smoke", help="Skip the smoke test, as --only does."),
) -> int:
    """Make the platform match cluster.yaml.

    Shows the plan and asks, unless --yes. Then applies it, checks each change, and runs a smoke test if anything
    changed. After a failure run it again: it continues where it stopped.

    Exit codes: 0 done, 1 failed, 2 done but the smoke test fails, 3 done on some hosts or a problem remains, 4 no host
    was reachable.
    """
    part = selected(only, allowed, is_saved=plan is not None)
    return converge(options_of(ctx), part=part, saved=plan, smoke=not no_smoke and part is None, **allowed)
