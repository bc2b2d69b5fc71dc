"""`hosts maintenance on|off`."""

from __future__ import annotations

from typing import TYPE_CHECKING

import typer

from mlops_infra.cli import flow
from mlops_infra.cli.options import AllHosts, options_of
from mlops_infra.cli.remove import EVICT_JOBS, POD_LOSS

if TYPE_CHECKING:
    from mlops_infra.app.nodes.maintenance import EndMaintenance, StartMaintenance

__all__ = ["app"]

app = typer.Typer(help="Drain a node for maintenance, and return it to service.")
_NODE = typer.Argument(..., metavar="HOST", help="A master or a worker.")


@app.command(
    cls=AllHosts,
    epilog="Examples:  mlops-infra hosts maintenance on worker-2  |  mlops-infra hosts maintenance on master-1 --yes",
)
def on(ctx: typer.Context, host: str = _NODE, allow_pod_loss: bool = POD_LOSS, evict_jobs: bool = EVICT_JOBS) -> int:
    """Take a node out of service: you can then switch it off.

    Waits for its running Jobs. Then HAProxy stops using it, and its pods move to other nodes within their disruption
    budgets. It stays out of service until `off`, even after reboots, `up` and upgrades. Refuses if etcd would lose its
    majority, or if its pods could not run on other nodes.

    Exit codes: 0 in maintenance, 1 refused or failed.
    """
    from mlops_infra.app.nodes.maintenance import StartMaintenance
    from mlops_infra.app.outage.leaving import Allowed

    return _change(ctx, StartMaintenance(host, Allowed(pods=allow_pod_loss, jobs=evict_jobs)))


@app.command(cls=AllHosts, epilog="Example:  mlops-infra hosts maintenance off worker-2")
def off(ctx: typer.Context, host: str = _NODE) -> int:
    """Return a node to service after its maintenance.

    Waits until it works, and has as many GPUs as before. Then pods may start there, and HAProxy uses it.

    Exit codes: 0 in service, 1 it is not healthy and stays in maintenance.
    """
    from mlops_infra.app.nodes.maintenance import EndMaintenance

    return _change(ctx, EndMaintenance(host))


def _change(ctx: typer.Context, wanted: StartMaintenance | EndMaintenance) -> int:
    from mlops_infra.ui.maintenance import maintained_shape, maintenance_views

    options = options_of(ctx)
    options.refuse_limit("the other hosts follow the change")
    terminal = flow.terminal_of(options, maintenance_views())
    return flow.apply(flow.request_of(options), terminal, wanted, maintained_shape).exit_code
