"""`backup restore`."""

from __future__ import annotations

from pathlib import Path

import typer

from mlops_infra.cli import flow
from mlops_infra.cli.options import KEYS, options_of

__all__ = ["restore"]


def restore(
    ctx: typer.Context,
    bundle: str = typer.Argument("last", help="A path, a file name, or `last`."),
    keys: list[Path] = KEYS,
    roll_back: bool = typer.Option(False, "--roll-back", help="Restore even if etcd works: discards its changes."),
    allow_volume_loss: bool = typer.Option(
        False, "--allow-volume-loss", help="Continue with empty volumes where their backups cannot be read."
    ),
) -> int:
    """Restore the whole cluster from a bundle.

    The hosts may still hold the cluster, or be bare machines with the same names. Shows what will be lost, and asks.
    Run the same command again to continue an interrupted restore. Without a cluster.yaml it is taken out of the bundle:
    a bundle, its private key and SSH access are enough. Ends with up, smoke and doctor, and names the grants that
    are valid again.

    If a single master is lost, do not restore: `masters replace` needs no backup.

    Examples:  mlops-infra backup restore  |  mlops-infra backup restore x.tar.age --key /media/usb/mlops-key.txt
    """
    from mlops_infra.app.restore.run_restore import RestoreCluster, recover_missing_site
    from mlops_infra.ui.backup import steps_of
    from mlops_infra.ui.backup_restore import restore_views, restored_shape

    options = options_of(ctx)
    options.refuse_limit("a restore always covers all masters")
    terminal = flow.terminal_of(options, restore_views(verbose=options.verbose))
    recover_missing_site(options.config, bundle, keys, terminal, lab=options.lab)
    wanted = RestoreCluster(bundle, steps_of(terminal.out), keys, roll_back, allow_volume_loss)
    return flow.apply(flow.request_of(options), terminal, wanted, restored_shape).exit_code
