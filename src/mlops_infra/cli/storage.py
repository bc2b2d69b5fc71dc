"""`storage apply|status`."""

from __future__ import annotations

import typer

from mlops_infra.cli import flow
from mlops_infra.cli.options import options_of
from mlops_infra.cli.part_group import group
from mlops_infra.errors import ExitCode

__all__ = ["app"]

app = group("storage")


@app.command(epilog="Examples:  mlops-infra storage status  |  mlops-infra storage status --json")
def status(ctx: typer.Context) -> int:
    """Show storage classes, claims and the nodes of their volumes.

    Changes nothing. Exit codes: 0 shown, 4 no API server responds.
    """
    from mlops_infra.app.storage import read_state
    from mlops_infra.ui.storage import state_shape, state_text

    flow.show(options_of(ctx), read_state, state_text, state_shape)
    return ExitCode.DONE
