"""`remove` of the groups `masters` and `workers`."""

from __future__ import annotations

from typing import Literal

import typer

from mlops_infra.cli import flow
from mlops_infra.cli.options import Options, options_of
from mlops_infra.errors import UsageError

__all__ = ["EVICT_JOBS", "ML_DATA_LOSS", "MOVE_VOLUMES", "POD_LOSS", "VOLUME_LOSS", "check_limit", "remove"]

VOLUME_LOSS = typer.Option(False, "--allow-volume-loss", help="Accept that the data of local volumes is lost.")
ML_DATA_LOSS = typer.Option(
    False, "--allow-ml-data-loss", help="Continue even if the node may have the only copy of data of the ML stores."
)
POD_LOSS = typer.Option(
    False, "--allow-pod-loss", help="Delete pods without a controller, and those that no other node can run."
)
MOVE_VOLUMES = typer.Option(
    "", "--move-volumes-to", metavar="NODE", help="Move its local volumes to this node, using their backups."
)
EVICT_JOBS = typer.Option(False, "--evict-jobs", help="Evict running Jobs instead of waiting for them.")


def remove(
    ctx: typer.Context,
    name: str,
    group: Literal["masters", "workers"],
    *,
    volumes: bool,
    pods: bool,
    jobs: bool,
    ml_data: bool,
    results: bool,
    volumes_to: str,
) -> int:
    """Removes a node and returns the exit code."""
    from mlops_infra.app.change import change
    from mlops_infra.app.nodes.remove import RemoveNode
    from mlops_infra.app.outage.leaving import Allowed
    from mlops_infra.app.platform import open_platform
    from mlops_infra.ui.departure import departed_shape, departure_views

    options = options_of(ctx)
    check_limit(options)
    after = f"cluster.yaml loses {name}, and load balancer, firewall, monitoring and certificates follow."
    terminal = flow.terminal_of(options, departure_views(after))
    with open_platform(flow.request_of(options, allow_result_loss=results), terminal.ask_secret) as platform:
        done = change(platform, terminal, RemoveNode(name, group, Allowed(volumes, pods, jobs, ml_data), volumes_to))
    terminal.out.answer(departed_shape(done))
    return done.exit_code


def check_limit(options: Options) -> None:
    """Raises UsageError."""
    if options.limit:
        raise UsageError("--limit is not possible: the other hosts follow the change")
