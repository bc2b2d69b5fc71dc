"""`docs`: the manual, also for an installation without the checkout."""

from __future__ import annotations

import typer

from mlops_infra.cli.options import options_of

app = typer.Typer()


@app.command(epilog="Examples:  mlops-infra docs gpu  |  mlops-infra docs docs/how-to/backup.md")
def docs(
    ctx: typer.Context,
    name: str = typer.Argument("", metavar="PAGE", help="A page's name, or its path from a message or an alert."),
) -> None:
    """Print a page of the manual, or list the pages.

    The manual is installed with mlops-infra. On a terminal, a long page opens in $PAGER or less. Connects to no host.
    """
    from mlops_infra.terminal.manual import show_manual

    show_manual(name, as_json=options_of(ctx).json)
