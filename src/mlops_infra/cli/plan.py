"""`plan`: what `up` would change, and why."""

from __future__ import annotations

from pathlib import Path

import typer

from mlops_infra.cli import flow
from mlops_infra.cli.allow import Allowed, allowing
from mlops_infra.cli.options import options_of
from mlops_infra.cli.parts import ONLY, selected

app = typer.Typer()


@app.command(epilog="Examples:  mlops-infra plan  |  mlops-infra plan --json  |  mlops-infra plan --out plan.json")
@allowing()
def plan(
    ctx: typer.Context,
    out: Path | None = typer.Option(None, "--out", "-o", help="Save the plan for `up FILE`.", metavar="FILE"),
    *,
    only: list[str] = ONLY,
    allowed: Allowed,
) -> int:
    """Show what `up` would change on each host, and why. Changes nothing.

    Exit codes: 0 nothing to do, 2 changes pending, 3 some hosts could not be checked, 4 no host was reachable.
    """
    return flow.plan(options_of(ctx), part=selected(only, allowed, is_saved=out is not None), out_file=out, **allowed)
