"""`workers apply|status|remove`."""

import typer

from mlops_infra.cli.allow import RESULT_LOSS
from mlops_infra.cli.options import AllHosts
from mlops_infra.cli.part_group import group
from mlops_infra.cli.remove import EVICT_JOBS, ML_DATA_LOSS, MOVE_VOLUMES, POD_LOSS, VOLUME_LOSS
from mlops_infra.cli.remove import remove as remove_node

app = group("workers", has_status=True)
app.info.epilog = "To add a worker, enter it in cluster.yaml, then run `hosts trust NAME` and `up`."


@app.command(
    cls=AllHosts, epilog="Examples:  mlops-infra workers remove worker-3  |  mlops-infra workers remove worker-3 --yes"
)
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
    """Remove a worker from the cluster and from cluster.yaml.

    It leaves the load balancer, it is drained within the disruption budgets, and its host is reset with
    `kubeadm reset`. A host that does not respond is only removed. After a failure run it again: it continues where it
    stopped.

    Exit codes: as `up`.
    """
    return remove_node(
        ctx,
        name,
        "workers",
        volumes=allow_volume_loss,
        pods=allow_pod_loss,
        jobs=evict_jobs,
        ml_data=allow_ml_data_loss,
        results=allow_result_loss,
        volumes_to=move_volumes_to,
    )
