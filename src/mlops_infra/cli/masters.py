"""`masters apply|status|remove|replace`."""

import typer

from mlops_infra.cli import flow
from mlops_infra.cli.allow import RESULT_LOSS
from mlops_infra.cli.options import AllHosts, options_of
from mlops_infra.cli.part_group import group
from mlops_infra.cli.remove import EVICT_JOBS, ML_DATA_LOSS, POD_LOSS, VOLUME_LOSS, add_remove

app = group("masters", has_status=True)

add_remove(
    app,
    "masters",
    """Remove a master from the cluster and from cluster.yaml.

    Like `workers remove`; another master also removes its etcd member. Refuses if etcd would lose its majority. If
    another machine takes its place, use `masters replace`.

    Exit codes: as `up`.
    """,
)


@app.command(
    cls=AllHosts,
    epilog="Examples:  mlops-infra masters replace master-2  |  mlops-infra masters replace m1 --address 10.0.0.9",
)
def replace(
    ctx: typer.Context,
    *,
    name: str = typer.Argument(..., metavar="NAME", help="The master; the new machine gets its name."),
    address: str = typer.Option("", "--address", metavar="ADDRESS", help="The new address. Default: the old one."),
    fingerprint: list[str] = typer.Option(
        [], "--fingerprint", metavar="SHA256:...", help="The verified fingerprint of the new host key."
    ),
    allow_reset: bool = typer.Option(
        False, "--allow-reset", help="Reset a machine that still has the files of a master."
    ),
    allow_volume_loss: bool = VOLUME_LOSS,
    allow_result_loss: bool = RESULT_LOSS,
    allow_ml_data_loss: bool = ML_DATA_LOSS,
    allow_pod_loss: bool = POD_LOSS,
    evict_jobs: bool = EVICT_JOBS,
) -> int:
    """Replace a lost master by another machine.

    Shows the new host key and asks. Then removes the etcd member and the Node of the old machine, and the new one joins
    with all steps of `up`. After a failure run it again: it continues where it stopped.

    Exit codes: as `up`.
    """
    from mlops_infra.app.nodes.replace import ReplaceMaster
    from mlops_infra.app.outage.leaving import Allowed
    from mlops_infra.app.trust import HostKeys, trust
    from mlops_infra.ui.departure import departed_shape, departure_views
    from mlops_infra.ui.hosts import keys_text
    from mlops_infra.ui.terminal import as_text

    options = options_of(ctx)
    options.refuse_limit("the other hosts follow the change")
    views = departure_views(f"the machine joins as {name}, as `up` does it.")
    views[HostKeys] = as_text(lambda found, style: keys_text(found.keys, style))
    terminal = flow.terminal_of(options, views)
    wanted = ReplaceMaster(
        name,
        address,
        Allowed(allow_volume_loss, allow_pod_loss, evict_jobs, allow_ml_data_loss),
        lambda context: trust(context, terminal, [name], fingerprint, replace=True),
        allow_reset,
    )
    request = flow.request_of(options, allow_result_loss=allow_result_loss)
    return flow.apply(request, terminal, wanted, departed_shape).exit_code


@app.command(cls=AllHosts, epilog="Example:  mlops-infra masters move")
def move(ctx: typer.Context) -> int:
    """Move a platform of one host to that host's new address.

    First give the machine its new address, write it into cluster.yaml, and run `hosts trust`. This backs up the present
    state, restores it with new certificates, and says what users have to change. Volumes, grants and endpoints stay.

    Exit codes: as `backup restore`.
    """
    from mlops_infra.app.restore.move import MoveMaster
    from mlops_infra.ui.backup import steps_of
    from mlops_infra.ui.move import move_views, moved_shape

    options = options_of(ctx)
    options.refuse_limit("the platform has one host")
    terminal = flow.terminal_of(options, move_views(verbose=options.verbose))
    return flow.apply(flow.request_of(options), terminal, MoveMaster(steps_of(terminal.out)), moved_shape).exit_code
