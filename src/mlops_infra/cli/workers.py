"""`workers apply|status|remove`."""

from mlops_infra.cli.part_group import group
from mlops_infra.cli.remove import add_remove

app = group("workers", has_status=True)
app.info.epilog = "To add a worker, enter it in cluster.yaml, then run `hosts trust NAME` and `up`."

add_remove(
    app,
    "workers",
    """Remove a worker from the cluster and from cluster.yaml.

    It leaves the load balancer, it is drained within the disruption budgets, and its host is reset with
    `kubeadm reset`. A host that does not respond is only removed. After a failure run it again: it continues where it
    stopped.

    Exit codes: as `up`.
    """,
)
