"""`remove` of the groups `masters` and `workers`."""

from __future__ import annotations

from typing import Literal

import typer

from mlops_infra.cli import flow
from mlops_infra.cli.allow import RESULT_LOSS
from mlops_infra.cli.options import AllHosts, options_of

__all__ = ["EVICT_JOBS", "ML_DATA_LOSS", "POD_LOSS", "VOLUME_LOSS", "add_remove"]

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


def add_remove(commands: typer.Typer, group: Literal["masters", "workers"], description: str) -> None:
    """Gives a group its command `remove`, with `description` as its help."""
    example = f"mlops-infra {group} remove {group.removesuffix('s')}-3"

    @commands.command(cls=AllHosts, help=description, epilog=f"Examples:  {example}  |  {example} --yes")
    def remove(
        ctx: typer.Context,
        name: str = typer.Argument(..., metavar="NAME", help="The node, even if it is not in cluster.yaml."),
        *,
        allow_volume_loss: bool = VOLUME_LOSS,
        allow_result_loss: bool = RESULT_LOSS,
        allow_ml_data_loss: bool = ML_DATA_LOSS,
        allow_pod_loss: bool = POD_LOSS,
        evict_jobs: bool = EVICT_JOBS,
        move_volumes_to: str = MOVE_VOLUMES,
    ) -> int:
        from mlops_infra.app.nodes.remove import RemoveNode
        from mlops_infra.app.outage.leaving import Allowed
        from mlops_infra.ui.departure import departed_shape, departure_views

        options = options_of(ctx)
        options.refuse_limit("the other hosts follow the change")
        after = f"cluster.yaml loses {name}, and load balancer, firewall, monitoring and certificates follow."
        terminal = flow.terminal_of(options, departure_views(after))
        allowed = Allowed(allow_volume_loss, allow_pod_loss, evict_jobs, allow_ml_data_loss)
        wanted = RemoveNode(name, group, allowed, move_volumes_to)
        request = flow.request_of(options, allow_result_loss=allow_result_loss)
        return flow.apply(request, terminal, wanted, departed_shape).exit_code
