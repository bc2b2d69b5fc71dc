"""`secrets show|rotate`."""

from __future__ import annotations

import typer

from mlops_infra.cli import flow
from mlops_infra.cli.options import AllHosts, options_of
from mlops_infra.errors import UsageError

__all__ = ["app"]

app = typer.Typer(help="Generated passwords: show, rotate.")

_NAME = typer.Argument(..., metavar="NAME", help="Such as lb-stats, grafana-admin, monitoring-login or log-store.")


@app.command(cls=AllHosts, epilog="Example:  mlops-infra secrets show lb-stats")
def show(ctx: typer.Context, name: str = _NAME) -> None:
    """Print a secret. A generated one is read from the masters."""
    from mlops_infra.app.site.generated import existing_secret

    with flow.connected(options_of(ctx)) as (out, context, transport):
        secret = existing_secret(context, transport, name).reveal()
    out.text(secret)
    out.answer({"name": name, "secret": secret})


@app.command(cls=AllHosts, epilog="Example:  mlops-infra secrets rotate grafana-admin")
def rotate(ctx: typer.Context, name: str = _NAME) -> int:
    """Give a generated secret a new value.

    This is `up` with the new value: it shows the plan and asks. Other workstations get the value from the masters.
    After a failure run it again.

    Exit codes: as `up`.
    """
    from mlops_infra.app.site.context import open_site
    from mlops_infra.app.site.generated import VOLUMES_PASSWORD, source_named

    options = options_of(ctx)
    if options.limit:
        raise UsageError("a secret cannot be rotated on some hosts only", remedy="Leave `--limit` out.")
    source = source_named(open_site(options.config, options.lab).cluster, name)
    if name == VOLUMES_PASSWORD:
        raise UsageError(f"{name} cannot be rotated: the stored data would not open with a new value")
    if not source.generate:
        where = source.file or (f"${source.env}" if source.env else options.config)
        raise UsageError(f"{name} is not generated", remedy=f"Change it in {where}, then: mlops-infra up")
    return flow.converge(options, rotate=(name,))
