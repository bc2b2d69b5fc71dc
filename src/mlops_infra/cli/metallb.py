"""`metallb apply|status|set-pool`."""

from __future__ import annotations

import typer

from mlops_infra.cli import flow
from mlops_infra.cli.options import options_of
from mlops_infra.cli.part_group import group
from mlops_infra.errors import ExitCode

__all__ = ["app"]


app = group("metallb")


@app.command(epilog="Examples:  mlops-infra metallb status  |  mlops-infra metallb status --json")
def status(ctx: typer.Context) -> int:
    """Show pools, Services with their addresses, and speakers.

    Changes nothing. Exit codes: 0 shown, 4 no API server responds.
    """
    from mlops_infra.addons.metallb.addresses import read_state
    from mlops_infra.addons.metallb.view import state_shape, state_text

    flow.show(options_of(ctx), read_state, state_text, state_shape)
    return ExitCode.DONE


@app.command("set-pool", epilog="Examples:  set-pool 10.0.0.100-110  |  set-pool .100-.110 .120-.125")
def set_pool(
    ctx: typer.Context,
    ranges: list[str] = typer.Argument(..., metavar="RANGE", help="10.0.0.100-110, .100-.110 or 10.0.0.96/28."),
    pool: str = typer.Option("default-pool", "--pool", metavar="NAME", help="The pool; a new name creates a pool."),
    allow_readdress: bool = typer.Option(False, "--allow-readdress", help="Allow Services to lose their address."),
) -> int:
    """Set the addresses of a pool, in cluster.yaml and in the cluster.

    Shows the effect on each Service and asks; then waits until every Service of type LoadBalancer responds at its
    address. Refuses, and keeps the file as it was, if an address in use would be lost, if the range overlaps another or
    is outside the hosts' network, or if another machine answers ARP for it.
    """
    from mlops_infra.addons.metallb.addresses import PoolChange, PoolRequest
    from mlops_infra.addons.metallb.set_pool import PoolSet, SetPool
    from mlops_infra.addons.metallb.view import change_text, pool_set_shape, pool_set_text
    from mlops_infra.ui.terminal import as_text
    from mlops_infra.ui.up import run_views

    options = options_of(ctx)
    views = {**run_views(), PoolChange: as_text(change_text), PoolSet: as_text(pool_set_text)}
    terminal = flow.terminal_of(options, views)
    wanted = SetPool(PoolRequest(tuple(ranges), pool, allow_readdress))
    return flow.apply(flow.request_of(options), terminal, wanted, pool_set_shape).exit_code
