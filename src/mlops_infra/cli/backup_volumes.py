"""`backup volumes|restore-volume`."""

from __future__ import annotations

import typer

from mlops_infra.cli import flow
from mlops_infra.cli.options import options_of

__all__ = ["restore_volume", "volumes"]


def volumes(ctx: typer.Context) -> int:
    """Back up local-path volumes with restic.

    Each node saves the volumes that backup.volumes selects to all destinations in backup.copies. Then the newest
    backup.keep snapshots of each volume stay. Exit 3: a node, a volume or a destination failed, or objects of the ML
    stores were left out; 1: nothing was saved.

    Example:  mlops-infra backup volumes
    """
    from mlops_infra.app.volumes.restic import Line
    from mlops_infra.app.volumes.save import save_volumes
    from mlops_infra.ui.volumes import saved_shape, saved_text

    options = options_of(ctx)
    out = flow.output_of(options)

    def report(line: Line) -> None:
        if line.word == "saved":
            out.aside(f"· {line.claim} is saved at {line.place}")

    return flow.show(options, lambda platform: save_volumes(platform, report), saved_text, saved_shape).exit_code


def restore_volume(
    ctx: typer.Context,
    claim: str = typer.Argument(..., metavar="NAMESPACE/CLAIM", help="The claim; it must exist.", show_default=False),
    node: str = typer.Option("", "--to", metavar="NODE", help="Default: its node; another one if that is down."),
    snapshot: str = typer.Option("", "--snapshot", metavar="ID", help="Default: the newest."),
) -> int:
    """Restore one volume from its backup, on any node.

    Shows the snapshot and asks. The current data is moved aside, not deleted; then the pods that use the claim restart.

    Example:  mlops-infra backup restore-volume shop/database --to worker-2
    """
    from mlops_infra.app.volumes.restore import RestoreVolume
    from mlops_infra.ui.volumes import restore_views, restored_shape

    options = options_of(ctx)
    terminal = flow.terminal_of(options, restore_views())
    wanted = RestoreVolume(claim, node, snapshot)
    return flow.apply(flow.request_of(options), terminal, wanted, restored_shape).exit_code
