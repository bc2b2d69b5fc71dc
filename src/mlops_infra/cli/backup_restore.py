"""`backup restore|unpack`."""

from __future__ import annotations

from pathlib import Path

import typer

from mlops_infra.cli import flow
from mlops_infra.cli.options import KEYS, options_of

__all__ = ["restore", "unpack"]


def restore(
    ctx: typer.Context,
    bundle: str = typer.Argument("last", help="A path, a file name, or `last`: the newest at any place."),
    keys: list[Path] = KEYS,
    roll_back: bool = typer.Option(False, "--roll-back", help="Restore even if etcd works: discards its changes."),
    allow_volume_loss: bool = typer.Option(
        False, "--allow-volume-loss", help="Continue with empty volumes where their backups cannot be read."
    ),
) -> int:
    """Restore the whole cluster from a bundle.

    Without a name it takes the newest bundle of the workstation, the masters and all destinations. It asks for a name
    if one of them cannot be read, or if they have bundles of two platforms.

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


def unpack(
    ctx: typer.Context,
    bundle: Path = typer.Argument(..., help="The path of a bundle.", show_default=False),
    keys: list[Path] = typer.Option(..., "--key", metavar="FILE", help="The private age key.", show_default=False),
) -> None:
    """Set up a new workstation from a bundle.

    Writes cluster.yaml, the files that it names, such as a destination's login, the generated secrets, the hosts' keys
    and the backup key. It needs a directory without a cluster.yaml, replaces no file, and connects to no host.

    Example:  mlops-infra backup unpack x.tar.age --key /media/usb/mlops-key.txt
    """
    from mlops_infra.app.restore.recover_site import recover_site
    from mlops_infra.app.site.backup_keys import identities
    from mlops_infra.model.site import Site

    options = options_of(ctx)
    out = flow.output_of(options)
    done = recover_site(bundle, keys, identities(keys), Site(options.config.absolute(), options.lab))
    out.text("\n".join(f"written  {path}" for path in done.files))
    out.answer({"cluster": done.cluster, "files": [str(path) for path in done.files]})
