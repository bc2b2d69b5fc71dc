"""`logging apply|password`."""

from __future__ import annotations

import typer

from mlops_infra.cli import flow
from mlops_infra.cli.options import options_of
from mlops_infra.cli.part_group import group
from mlops_infra.errors import ExitCode

__all__ = ["app"]


app = group("logging")


@app.command(epilog="Example:  mlops-infra logging password")
def password(ctx: typer.Context) -> int:
    """Print user and password of the log store."""
    from mlops_infra.addons.logging.stored import log_password

    with flow.connected(options_of(ctx)) as (out, context, transport):
        user, secret = context.cluster.logging.user, log_password(context, transport)
    out.text(f"user      {user}\npassword  {secret.reveal()}")
    out.answer({"user": user, "password": secret.reveal()})
    return ExitCode.DONE
